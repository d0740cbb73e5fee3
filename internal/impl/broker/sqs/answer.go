package sqs

import (
	"crypto/md5" //nolint:gosec // it is the checksum of SQS
	"crypto/tls"
	"encoding/hex"
	"errors"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/walferry/walferry/internal/impl/broker/sender"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
)

const (
	checkLogin   = "renew or correct the AWS credentials, and check the region and the clock"
	checkPolicy  = "allow sqs:SendMessage on the queue; see docs/reference/permissions.md"
	checkQueue   = "create the queue, or correct its url or the region"
	checkKey     = "enable the queue's KMS key, and allow kms:GenerateDataKey and kms:Decrypt on it"
	checkSize    = "the queue's MaximumMessageSize may be too low; `walferry doctor` checks that"
	checkAddress = "check its url, and the variables AWS_ENDPOINT_URL and HTTPS_PROXY"
	checkTLS     = "check the scheme of its url, and the variable AWS_CA_BUNDLE"
)

// outcomesOf returns the outcome of each entry in an answer with the status 200.
func outcomesOf(entries []types.SendMessageBatchRequestEntry, answer *sqs.SendMessageBatchOutput) []sender.Outcome {
	outcomes := make([]sender.Outcome, len(entries))
	for i, entry := range entries {
		outcomes[i] = outcomeOfEntry(entry, answer)
		outcomes[i].Particular = true
	}
	return outcomes
}

func outcomeOfEntry(entry types.SendMessageBatchRequestEntry, answer *sqs.SendMessageBatchOutput) sender.Outcome {
	failed := slices.IndexFunc(answer.Failed, func(e types.BatchResultErrorEntry) bool { return aws.ToString(e.Id) == *entry.Id })
	stored := slices.IndexFunc(answer.Successful, func(e types.SendMessageBatchResultEntry) bool { return aws.ToString(e.Id) == *entry.Id })
	switch {
	case failed >= 0:
		return outcomeOfCode(aws.ToString(answer.Failed[failed].Code), http.StatusOK)
	case stored < 0:
		return sender.Outcome{Meaning: sender.Failed, What: "leaves the event out of its answer", Cure: checkAddress}
	case isDamaged(*entry.MessageBody, answer.Successful[stored].MD5OfMessageBody):
		// A repetition would be acknowledged as a duplicate, and only the damaged message would arrive. A dead letter gets a new id.
		return sender.Outcome{Meaning: sender.Refused, What: "has stored a body with another checksum"}
	}
	return sender.Outcome{Meaning: sender.Accepted}
}

func isDamaged(body string, checksum *string) bool {
	sum := md5.Sum([]byte(body)) //nolint:gosec // see the import
	return checksum != nil && !strings.EqualFold(*checksum, hex.EncodeToString(sum[:]))
}

// outcomeOfError judges a request that has failed as a whole.
func outcomeOfError(err error) sender.Outcome {
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	answered := ok && response.HTTPStatusCode() >= http.StatusMultipleChoices
	if !answered {
		return noAnswer(err)
	}
	var code string
	if named, ok := errors.AsType[smithy.APIError](err); ok {
		code = named.ErrorCode()
	}
	return outcomeOfCode(code, response.HTTPStatusCode())
}

// plainCode matches a code that may be shown.
var plainCode = regexp.MustCompile(`^[A-Za-z.]{1,80}$`)

// outcomeOfCode judges the error of a request, or of an entry. Only one that is certainly about the content refuses an event.
func outcomeOfCode(code string, status int) sender.Outcome {
	name := nameOf(code)
	o, known := knownOutcome(name)
	switch {
	case known:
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

// nameOf returns one name for the spellings of a code in the two protocols of SQS, such as KMS.DisabledException and KmsDisabled.
func nameOf(code string) string {
	name := strings.TrimPrefix(code, "com.amazonaws.sqs#")
	name = strings.TrimPrefix(name, "AWS.SimpleQueueService.")
	name = strings.Replace(name, "KMS.", "Kms", 1)
	return strings.TrimSuffix(name, "Exception")
}

func knownOutcome(name string) (o sender.Outcome, known bool) {
	blocked := func(cure string) sender.Outcome {
		return sender.Outcome{Meaning: sender.Blocked, General: true, Cure: cure}
	}
	switch name {
	case "InvalidMessageContents":
		return sender.Outcome{Meaning: sender.Refused}, true
	case "InvalidParameterValue", "InvalidAttributeValue", "BatchRequestTooLong": // the message is within the limits of SQS, so the queue has its own
		return sender.Outcome{Meaning: sender.Failed, Cure: checkSize}, true
	case "InternalError", "InternalFailure":
		return sender.Outcome{Meaning: sender.Failed}, true
	case "RequestThrottled", "Throttling", "KmsThrottled", "KmsThrottling":
		return sender.Outcome{Meaning: sender.Overloaded, General: true, Throttled: true}, true
	case "ExpiredToken", "RequestExpired", "InvalidClientTokenId", "UnrecognizedClient", "InvalidSecurity", "SignatureDoesNotMatch", "InvalidSignature":
		return blocked(checkLogin), true
	case "AccessDenied", "NotAuthorized":
		return blocked(checkPolicy), true
	case "QueueDoesNotExist", "NonExistentQueue", "InvalidAddress":
		return blocked(checkQueue), true
	case "KmsAccessDenied", "KmsDisabled", "KmsInvalidKeyUsage", "KmsInvalidState", "KmsNotFound", "KmsOptInRequired":
		return blocked(checkKey), true
	}
	return o, false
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
