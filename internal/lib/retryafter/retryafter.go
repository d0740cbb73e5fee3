// Package retryafter turns an HTTP server's request to come back later into an error, so that the caller can wait as asked.
package retryafter

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"
)

// longest limits the wait, because a wrong header must not stop events for hours.
const longest = 5 * time.Minute

// decimal matches a number of seconds. The standard has no fractions, but some servers send them.
var decimal = regexp.MustCompile(`^\d+(\.\d*)?$`)

type busyError struct {
	status int
	wait   time.Duration
}

func (e *busyError) Error() string {
	return fmt.Sprintf("HTTP status %d, with the request to wait for %s", e.status, e.wait)
}

// Of returns how long the server that caused err wants to be left alone, or 0.
func Of(err error) time.Duration {
	if e, ok := errors.AsType[*busyError](err); ok {
		return e.wait
	}
	return 0
}

// Transport fails a request whose answer has the status 429 or 503 and the header Retry-After.
type Transport struct{ Next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	answer, err := t.Next.RoundTrip(request)
	if err != nil || answer.StatusCode != http.StatusTooManyRequests && answer.StatusCode != http.StatusServiceUnavailable {
		return answer, err
	}
	wait := Asked(answer.Header)
	if wait == 0 {
		return answer, nil
	}
	_ = answer.Body.Close() // it is not read
	return nil, &busyError{answer.StatusCode, wait}
}

// Asked reads Retry-After, which is a number of seconds or a time (RFC 9110, section 10.2.3). A time is compared with the server's own clock.
func Asked(header http.Header) time.Duration {
	text := header.Get("Retry-After")
	if decimal.MatchString(text) {
		seconds, _ := strconv.ParseFloat(text, 64) // a number that is out of range is infinite
		return time.Duration(min(seconds, longest.Seconds()) * float64(time.Second))
	}
	then, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	now, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return max(0, min(then.Sub(now), longest))
}
