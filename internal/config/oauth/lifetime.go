package oauth

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"math"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"
)

// maxAnswer is how many bytes of a token endpoint's answer the package oauth2 reads.
const maxAnswer = 1 << 20

// wholeSeconds is an HTTP transport that rounds expires_in down. Google's token server sends a fraction, which the package oauth2 refuses.
type wholeSeconds struct{ next http.RoundTripper }

func (t wholeSeconds) RoundTrip(request *http.Request) (*http.Response, error) {
	answer, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	_ = answer.Body.Close() // it was only read
	if err != nil {
		return nil, err
	}
	answer.Body = io.NopCloser(bytes.NewReader(roundLifetime(body)))
	return answer, nil
}

// roundLifetime returns a JSON object with a whole number in expires_in, or without that member if it is no number. Other text stays as it is.
func roundLifetime(body []byte) []byte {
	const key = "expires_in"
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil || members[key] == nil {
		return body
	}
	if seconds, ok := wholeNumber(members[key]); ok {
		members[key], _ = json.Marshal(min(seconds, math.MaxInt32))
	} else {
		delete(members, key)
	}
	body, _ = json.Marshal(members) // each member is valid JSON
	return body
}

// wholeNumber reads a JSON number of seconds, which may be in quotes.
func wholeNumber(raw json.RawMessage) (int64, bool) {
	var number json.Number
	if json.Unmarshal(raw, &number) != nil {
		return 0, false
	}
	seconds, err := number.Float64()
	return int64(max(0, min(seconds, 1<<40))), err == nil
}

// expiry returns when a token expires, or the zero time if that is unknown. Without expires_in, the claim exp of a JWT tells it. The signature
// is the brokers' concern: a wrong claim only changes when the next token is asked for.
func expiry(t *oauth2.Token) time.Time {
	parts := strings.SplitN(t.AccessToken, ".", 4)
	if !t.Expiry.IsZero() || len(parts) != 3 {
		return t.Expiry
	}
	var claims struct{ Exp json.RawMessage }
	text, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil || json.Unmarshal(text, &claims) != nil {
		return time.Time{}
	}
	if seconds, ok := wholeNumber(claims.Exp); ok {
		return time.Unix(seconds, 0)
	}
	return time.Time{}
}
