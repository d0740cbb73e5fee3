package webhook

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/retryafter"
	"github.com/walferry/walferry/sink/sender"
)

const (
	checkLogin = "check its secret, headers, oauth and cert_file, and the clocks"
	checkProxy = "check the proxy, its login, and the variables HTTPS_PROXY, HTTP_PROXY and NO_PROXY"
	checkURL   = "check its url"
	checkTLS   = "check the scheme of its url, ca_file and cert_file"
)

// tlsMistake matches what nginx, Apache and Go say in an answer with the status 400 if a request lacks TLS or a valid certificate.
var tlsMistake = regexp.MustCompile(`HTTP request (was sent to|to an) HTTPS|speaking plain HTTP to an SSL|400 (No required|The) SSL certificate`)

// outcomeOf judges an HTTP answer by its status, and by the beginning of its body.
func outcomeOf(status int, header http.Header, body []byte) sender.Outcome {
	o := sender.Outcome{Meaning: sender.Accepted, What: answers(status)}
	if status/100 == 2 {
		return o
	}
	o.Status = strconv.Itoa(status)
	o.Wait = retryafter.Asked(header)
	switch status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity,
		http.StatusRequestHeaderFieldsTooLarge:
		o.Meaning = sender.Refused
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		o.Meaning = sender.Overloaded
		o.General = true
		o.Throttled = status == http.StatusTooManyRequests
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		o.Meaning = sender.Overloaded
	default:
		o.Meaning = sender.Failed
	}
	if o.Cure = cureOf(status, body); o.Cure != "" {
		o.Meaning = sender.Blocked
		// A firewall answers 403 to one payload, and a receiver 404 if it does not know one entity.
		o.General = !slices.Contains([]int{http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound}, status)
	}
	return o
}

// cureOf returns what the operator must check, if an answer means that the address or the login is wrong.
func cureOf(status int, body []byte) string {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return checkLogin
	case http.StatusProxyAuthRequired:
		return checkProxy
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusGone:
		return checkURL
	}
	switch {
	case status/100 == 3:
		return "redirects are not followed, so put the final address into its url"
	case status == http.StatusBadRequest && tlsMistake.Match(body):
		return checkTLS
	}
	return ""
}

func answers(status int) string {
	return strings.TrimSpace("answers " + strconv.Itoa(status) + " " + http.StatusText(status))
}

// proxyRefusal is the status with which a proxy has refused a tunnel.
type proxyRefusal int

func (status proxyRefusal) Error() string { return answers(int(status)) }

// noAnswer judges the error of a request. connected says whether that had got a connection. proxy is nil if the request had none.
func noAnswer(err error, connected bool, proxy *url.URL) sender.Outcome {
	what, cure := describe(err)
	status, refused := errors.AsType[proxyRefusal](err)
	proxyAway := match.When(func(e *net.OpError) bool { return e.Op == "proxyconnect" })(err)
	switch {
	case refused:
		what = "the proxy " + proxy.Host + " " + status.Error()
		cure = checkProxy
	case proxyAway:
		what = "the proxy " + proxy.Host + " cannot be reached: " + what
		cure = checkProxy
	}
	switch {
	case !connected || cure != "": // with TLS 1.3, a server rejects a certificate after the handshake
		return sender.Outcome{Meaning: sender.Blocked, General: true, What: "cannot be reached: " + what, Cure: cure}
	case isTimeout(err):
		return sender.Outcome{Meaning: sender.TimedOut, What: "does not answer: " + what}
	}
	return sender.Outcome{Meaning: sender.Failed, What: "does not answer: " + what}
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
	case ofNetwork && match.TLSAlert(err):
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
