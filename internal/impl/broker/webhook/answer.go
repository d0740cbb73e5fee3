package webhook

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/retryafter"
)

// meaning is what follows from an answer.
type meaning int

const (
	accepted   meaning = iota
	refused            // the event can never be delivered
	failed             // it may pass later
	overloaded         // the endpoint needs fewer requests
	blocked            // the endpoint is away, or its address or the login is wrong
)

// answer is the result of a request.
type answer struct {
	meaning meaning
	general bool          // no single event can have caused it
	what    string        // follows the name of the endpoint in a sentence; it quotes neither the URL nor the answer
	cure    string        // may be empty
	wait    time.Duration // from Retry-After
	status  int           // 0 without an HTTP answer
	silent  bool          // the request has timed out
}

const (
	checkLogin = "check its secret, headers, oauth and cert_file, and the clocks"
	checkURL   = "check its url"
	checkTLS   = "check the scheme of its url, ca_file and cert_file"
)

// tlsMistake matches what nginx, Apache and Go say in an answer with the status 400 if a request lacks TLS or a valid certificate.
var tlsMistake = regexp.MustCompile(`HTTP request (was sent to|to an) HTTPS|speaking plain HTTP to an SSL|400 (No required|The) SSL certificate`)

// answerOf judges an HTTP answer by its status, and by the beginning of its body.
func answerOf(status int, header http.Header, body []byte) answer {
	if status/100 == 2 {
		return answer{status: status}
	}
	a := answer{meaning: failed, status: status, what: strings.TrimSpace(fmt.Sprintf("answers %d %s", status, http.StatusText(status)))}
	switch status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity,
		http.StatusRequestHeaderFieldsTooLarge:
		a.meaning = refused
		if status == http.StatusBadRequest && tlsMistake.Match(body) {
			a.meaning, a.cure = blocked, checkTLS
		}
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		a.meaning, a.general = overloaded, true
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		a.meaning = overloaded
	case http.StatusUnauthorized, http.StatusProxyAuthRequired:
		a.meaning, a.general, a.cure = blocked, true, checkLogin
	case http.StatusForbidden: // also the answer of a firewall to one payload
		a.meaning, a.cure = blocked, checkLogin
	case http.StatusNotFound: // also the answer of a receiver that does not know one entity
		a.meaning, a.cure = blocked, checkURL
	case http.StatusMethodNotAllowed, http.StatusGone:
		a.meaning, a.general, a.cure = blocked, true, checkURL
	}
	if status/100 == 3 {
		a.meaning, a.general, a.cure = blocked, true, "redirects are not followed, so put the final address into its url"
	}
	a.wait = retryafter.Asked(header)
	return a
}

// noAnswer judges the error of a request. connected says whether that had got a connection.
func noAnswer(err error, connected bool) answer {
	what, cure := describe(err)
	if !connected || cure != "" { // with TLS 1.3, a server rejects a certificate after the handshake
		return answer{meaning: blocked, general: true, what: "cannot be reached: " + what, cure: cure}
	}
	return answer{meaning: failed, what: "does not answer: " + what, silent: isTimeout(err)}
}

var isTimeout = match.When(func(e net.Error) bool { return e.Timeout() })

// describe returns the cause of a failed request. The same cause has the same text, without port numbers.
func describe(err error) (what, cure string) {
	certificate, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	dns, unresolved := errors.AsType[*net.DNSError](err)
	op, ofNetwork := errors.AsType[*net.OpError](err)
	errno, ofSystem := errors.AsType[syscall.Errno](err)
	switch {
	case untrusted:
		what, _, _ = strings.Cut(certificate.Err.Error(), ": current time")
		return what, checkTLS
	case ofNetwork && op.Op == "remote error":
		return op.Err.Error(), checkTLS
	case match.Of[tls.RecordHeaderError](err), errors.Is(err, http.ErrSchemeMismatch):
		return "it does not speak TLS", checkTLS
	case unresolved && dns.IsNotFound:
		return "its host name is unknown", checkURL
	case unresolved:
		return "its host name cannot be looked up", ""
	case isTimeout(err):
		return "timeout", ""
	case ofSystem:
		return errno.Error(), ""
	}
	return "the connection has ended without a valid HTTP answer", ""
}
