package amazon

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink/sender"
)

const (
	checkLogin   = "renew or correct the AWS credentials, and check the region and the clock"
	checkAddress = "check its address, and the variables AWS_ENDPOINT_URL and HTTPS_PROXY"
	checkTLS     = "check the scheme of its address, and the variable AWS_CA_BUNDLE"
)

// answer is one with the status 200. It has a receipt for each entry of the request.
type answer []receipt

// receipt is what an answer says of an entry. The zero value means that it says nothing.
type receipt struct {
	stored, damaged, failed bool
	code                    string // of the failure
}

// indexOf returns the entry with that id, if there is one.
func (a answer) indexOf(id *string) (i int, ok bool) {
	i, err := strconv.Atoi(aws.ToString(id))
	return i, err == nil && 0 <= i && i < len(a)
}

func (a answer) fail(id, code *string) {
	if i, ok := a.indexOf(id); ok {
		a[i] = receipt{failed: true, code: aws.ToString(code)}
	}
}

func (s *service) outcomesOf(a answer) []sender.Outcome {
	outcomes := make([]sender.Outcome, len(a))
	for i, r := range a {
		outcomes[i] = s.outcomeOfEntry(r)
		outcomes[i].Particular = true
	}
	return outcomes
}

func (s *service) outcomeOfEntry(r receipt) sender.Outcome {
	switch {
	case r.failed:
		return s.outcomeOfCode(r.code, http.StatusOK)
	case !r.stored:
		return sender.Outcome{Meaning: sender.Failed, What: "leaves the event out of its answer", Cure: checkAddress}
	case r.damaged:
		// A repetition would be acknowledged as a duplicate, and only the damaged message would arrive. A dead letter gets a new id.
		return sender.Outcome{Meaning: sender.Refused, What: "has stored a body with another checksum"}
	}
	return sender.Outcome{Meaning: sender.Accepted}
}

// outcomeOfError judges a request that has failed as a whole.
func (s *service) outcomeOfError(err error) sender.Outcome {
	if errors.Is(err, errNoSubscription) {
		return sender.Outcome{Meaning: sender.Blocked, General: true, What: err.Error(), Cure: whyUnsubscribed + "; " + subscribe}
	}
	if errors.Is(err, errWasMissing) {
		return sender.Outcome{Meaning: sender.Blocked, General: true, What: err.Error(), Cure: s.create}
	}
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	answered := ok && response.HTTPStatusCode() >= http.StatusMultipleChoices
	if !answered {
		return noAnswer(err)
	}
	var code string
	if named, ok := errors.AsType[smithy.APIError](err); ok {
		code = named.ErrorCode()
	}
	return s.outcomeOfCode(code, response.HTTPStatusCode())
}

// plainCode matches a code that may be shown.
var plainCode = regexp.MustCompile(`^[A-Za-z.]{1,80}$`)

// outcomeOfCode judges the error of a request, or of an entry. Only one that is certainly about the content refuses an event.
func (s *service) outcomeOfCode(code string, status int) sender.Outcome {
	name := nameOf(code)
	c := s.causeOf(name)
	o := s.outcomeOfCause(c)
	switch {
	case c != unknown:
		o.Status = name
		o.What = "answers " + name
		return o
	case plainCode.MatchString(code) && code != "UnknownError": // the client's word for an answer without a code
		o.What = "answers " + name
	case status == http.StatusOK:
		o.What = "lists the event as failed"
	default:
		o.What = "answers with the status " + strconv.Itoa(status)
	}
	o.Status = strconv.Itoa(status)
	switch {
	case status == http.StatusTooManyRequests, status > http.StatusInternalServerError:
		o.Meaning = sender.Overloaded
		o.General = true
		o.Throttled = status == http.StatusTooManyRequests
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		o.Meaning = sender.Blocked // not General: a firewall may answer so to one payload
		o.Cure = checkLogin
	case status/100 == 3, status == http.StatusNotFound, status == http.StatusMethodNotAllowed, status == http.StatusProxyAuthRequired:
		o.Meaning = sender.Blocked
		o.General = true
		o.Cure = checkAddress
	}
	return o
}

// nameOf returns one name for the spellings of a code in SQS and SNS, such as KMS.DisabledException, KMSDisabled and KmsDisabled.
func nameOf(code string) string {
	name := strings.TrimPrefix(code, "com.amazonaws.sqs#")
	name = strings.TrimPrefix(name, "AWS.SimpleQueueService.")
	name = strings.Replace(name, "KMS.", "Kms", 1)
	name = strings.Replace(name, "KMS", "Kms", 1)
	return strings.TrimSuffix(name, "Exception")
}

// cause is what the code of an error stands for.
type cause int

const (
	unknown cause = iota
	badContent
	mayBeTooLarge // a parameter is invalid, and the layout has checked all but the target's own limit
	serverError
	throttled
	badLogin
	denied
	missing
	badKey
)

const batchTooLong = "BatchRequestTooLong"

// causeOf returns the cause for a result of nameOf.
func (s *service) causeOf(name string) cause {
	switch name {
	case "InvalidParameterValue", batchTooLong:
		return mayBeTooLarge
	case "InternalError", "InternalFailure":
		return serverError
	case "Throttling", "KmsThrottled", "KmsThrottling":
		return throttled
	case "ExpiredToken", "RequestExpired", "InvalidClientTokenId", "UnrecognizedClient", "InvalidSecurity", "SignatureDoesNotMatch", "InvalidSignature":
		return badLogin
	case "AccessDenied", "NotAuthorized":
		return denied
	case "KmsAccessDenied", "KmsDisabled", "KmsInvalidKeyUsage", "KmsInvalidState", "KmsNotFound", "KmsOptInRequired":
		return badKey
	}
	return s.codes[name]
}

func (s *service) causeOfError(err error) cause { return s.causeOf(s.outcomeOfError(err).Status) }

func (s *service) outcomeOfCause(c cause) sender.Outcome {
	blocked := func(cure string) sender.Outcome {
		return sender.Outcome{Meaning: sender.Blocked, General: true, Cure: cure}
	}
	switch c {
	case badContent:
		return sender.Outcome{Meaning: sender.Refused}
	case mayBeTooLarge:
		return sender.Outcome{Meaning: sender.Failed, Cure: "the " + s.noun + "'s MaximumMessageSize may be too low; walferry needs " + s.readAction + " to read it"}
	case throttled:
		return sender.Outcome{Meaning: sender.Overloaded, General: true, Throttled: true}
	case badLogin:
		return blocked(checkLogin)
	case denied:
		return blocked(s.allow(s.sendAction))
	case missing:
		return blocked(s.create)
	case badKey:
		return blocked("enable the " + s.noun + "'s KMS key, and allow kms:GenerateDataKey and kms:Decrypt on it")
	}
	return sender.Outcome{Meaning: sender.Failed}
}

// rejectsLogin reports whether other credentials may change an outcome.
func (s *service) rejectsLogin(o sender.Outcome) bool {
	return s.causeOf(o.Status) == badLogin || o.Status == "401" || o.Status == "403"
}

// allow returns the advice for an action of IAM that is denied.
func (s *service) allow(action string) string {
	return "allow " + action + " on the " + s.noun + "; see docs/reference/permissions.md"
}

// noAnswer judges a request without a readable answer. The same cause has the same text, without port numbers or parts of the answer.
func noAnswer(err error) sender.Outcome {
	unreachable := func(why, cure string) sender.Outcome {
		return sender.Outcome{Meaning: sender.Blocked, General: true, What: "cannot be reached: " + why, Cure: cure}
	}
	notConnected := match.When(func(e *net.OpError) bool { return e.Op == "dial" || e.Op == "proxyconnect" })(err)
	errno, ofSystem := errors.AsType[syscall.Errno](err)
	wasSent := match.Of[*smithyhttp.ResponseError](err)
	switch {
	case match.Of[*tls.CertificateVerificationError](err):
		return unreachable("its certificate is not trusted", checkTLS)
	case match.Of[tls.RecordHeaderError](err), errors.Is(err, http.ErrSchemeMismatch):
		return unreachable("it does not speak TLS", checkTLS)
	case match.Of[*net.DNSError](err):
		return unreachable("its host name cannot be looked up", checkAddress)
	case notConnected && ofSystem:
		return unreachable(errno.Error(), checkAddress)
	case notConnected:
		return unreachable("no connection", checkAddress)
	case match.When(func(e net.Error) bool { return e.Timeout() })(err):
		return sender.Outcome{Meaning: sender.TimedOut, What: "does not answer: timeout"}
	case !wasSent: // such as FIPS together with an endpoint
		return unreachable(finding.Line(err), "check AWS's configuration")
	}
	return sender.Outcome{Meaning: sender.Failed, What: "gives no valid answer"}
}

// noLogin is the outcome of a request for which there are no credentials.
func noLogin(err error) sender.Outcome {
	o := sender.Outcome{Meaning: sender.Blocked, General: true, What: "has no login: " + finding.Line(err)}
	if hinted, ok := errors.AsType[*hint.Error](err); ok {
		o.Cure = hinted.Hint
	}
	return o
}
