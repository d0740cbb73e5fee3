// Package amazon is the broker that sends events to queues of Amazon SQS, or to topics of Amazon SNS. An event is delivered when an answer
// lists it as successful. Neither can be read back. What differs between the two is in sqs.go and sns.go.
//
// The traps of these services and of AWS's clients:
//
//   - An answer with the status 200 can list failures, and SQS stores the other entries, even later ones of the same group.
//   - SenderFault does not mean that the event is at fault: it also comes with throttling, and with a wrong KMS key. Only the code decides.
//   - A duplicate is answered like a new message. So a command that repeats events on purpose needs other ids than the bridge.
//   - The client replaces invalid UTF-8, and SQS stores the damaged body.
//   - The client's own comparison of checksums fails the whole batch, and panics at an entry without an id.
//   - The client sends to AWS whatever the host of the queue's URL is. It repeats requests, and keeps only 10 connections.
//   - The text of an error may quote the message, so only its code is shown.
//   - A message that is too large has no code of its own. See target.readLimit.
//   - SNS acknowledges a message that it then discards: one with more than ten attributes on its way to a queue with raw delivery, and one
//     that lacks the attribute of a filter. For filters, the values of attributes must also be valid inside a JSON string.
//
// Package sender queues, paces and repeats the requests. test/integration/destinations/sqs tests both.
package amazon

import (
	"cmp"
	"context"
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
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sender"
	"github.com/walferry/walferry/sink/window"
)

const (
	maxBatch = 10
	// maxBatchBytes ends a batch. It is the default limit of SNS, and the former one of SQS.
	maxBatchBytes = 256 << 10
	// requestTimeout is far below the five minutes in which AWS recognizes the repetition of a request.
	requestTimeout = 30 * time.Second
)

// service describes SQS or SNS.
type service struct {
	name         string
	key          string           // its YAML path
	noun         string           // what users call a target
	sendAction   string           // of IAM
	readAction   string           // of IAM, for the settings of a target
	defaultLimit int              // of a message, in bytes
	tooLarge     string           // formats the reason for a message above highestLimit; stored decisions depend on the text
	create       string           // the advice for a missing target
	hasFilters   bool             // attributes decide who gets a message
	codes        map[string]cause // of its own errors, by their nameOf
}

// Broker implements broker.Broker, broker.Authorizing, broker.Checked and broker.Reachable.
type Broker struct {
	Sink       config.Sink // has SQS or SNS
	Database   string
	MaxRecords int // limits the events that are not acknowledged
}

func (b Broker) service() *service {
	if b.Sink.SNS != nil {
		return &snsService
	}
	return &sqsService
}

// targets returns the queues or topics, without a connection.
func (b Broker) targets() (all []*target) {
	for _, queue := range *cmp.Or(b.Sink.SQS, &config.Queues{}) {
		all = append(all, newQueue(queue))
	}
	for _, topic := range *cmp.Or(b.Sink.SNS, &config.SNSTopics{}) {
		all = append(all, newTopic(topic))
	}
	return all
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	ids := window.NewIDs(b.Database, cfg)
	plain := map[int][]string{} // by source
	parksKeys := map[int]bool{} // likewise
	for i, source := range cfg.Sources {
		plain[i] = config.AttributeHeaders(source)
		parksKeys[i] = source.ParkKeys
	}
	targets := b.targets()
	d := b.destination(targets)
	for i, t := range targets {
		d.Endpoints[i].Prepare = func(ctx context.Context, m *message, ev *decode.Event) (size int, err error) {
			e := &m.Data.Own
			*e = t.service.layOut(&m.Message, plain[ev.Source])
			if t.fifo {
				e.setGroup(m.Key, string(ids.OfWrite(&m.Ref, ev)))
			}
			m.Unordered = !t.fifo && !parksKeys[ev.Source] // an event can be parked only before it is sent
			err = t.fit(ctx, e)
			return e.size, err
		}
	}
	d.Close = func() {
		for _, t := range targets {
			t.close()
		}
	}
	out, err := sender.Open(ctx, cfg, d)
	if err != nil {
		return nil, err
	}
	for _, t := range targets {
		t.abort = out.(interface{ Abort(error) }).Abort // each sink of the sender is a window.Sink
	}
	return out, nil
}

// destination returns the settings for the sender. It gives up no event by itself: what a target can never take is known before it is sent.
func (b Broker) destination(targets []*target) sender.Destination[envelope] {
	s := b.service()
	d := sender.Destination[envelope]{
		Key: s.key, Noun: s.noun, Unroutable: "no " + s.noun + " of " + s.key + " takes its topic", MaxRecords: b.MaxRecords,
	}
	for _, t := range targets {
		d.Endpoints = append(d.Endpoints, sender.Endpoint[envelope]{
			Name: t.name, Send: t.send, Topics: t.patterns, Concurrency: t.concurrency,
			Batch: maxBatch, BatchBytes: maxBatchBytes, Timeout: requestTimeout,
		})
	}
	return d
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(_ context.Context, prefix string, topics []string) (unchecked string, err error) {
	return "the permission " + b.service().sendAction, b.destination(b.targets()).CheckReplay(prefix, topics)
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker. The sender gives a replay only to targets whose patterns spell out its prefix.
func (b Broker) Traits() broker.Traits {
	return broker.Traits{Name: b.service().key, SeparatesPrefixes: true, DropsRepeats: true}
}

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

// layOut returns the envelope of m. plain is a result of config.AttributeHeaders.
//
// The services differ in which attributes give way at a limit. SQS keeps those of its first release, so that each event still fits that
// fitted then. SNS keeps those that a subscription may filter by.
func (s *service) layOut(m *route.Message, plain []string) envelope {
	e := envelope{attributes: make([]attribute, 0, 7)}
	bodySize := e.chooseBody(m.Value)
	e.size += bodySize
	e.describe(m)
	id := url.PathEscape(string(m.ID()))
	if s.hasFilters {
		e.add(attributeID, id)
		e.copyHeaders(m, plain, forFilters)
		e.required = len(e.attributes)
		e.copyHeaders(m, commonHeaders, forFilters)
		return e
	}
	e.copyHeaders(m, commonHeaders, ifText)
	e.required = len(e.attributes)
	e.add(attributeID, id)
	e.copyHeaders(m, plain, ifText)
	return e
}

// limitIn returns the limit of a target with these settings, which may be nil.
func (s *service) limitIn(settings map[string]string) int {
	if limit, err := strconv.Atoi(settings["MaximumMessageSize"]); err == nil && limit >= lowestLimit {
		return min(limit, highestLimit)
	}
	return s.defaultLimit
}

// Reach implements broker.Reachable.
func (b Broker) Reach(ctx context.Context) error {
	return cmp.Or(askAll(ctx, b.targets(), (*target).reach)...)
}

// Check implements broker.Checked. It sends no message.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	targets := b.targets()
	check := func(t *target, ctx context.Context) finding.List { return t.check(ctx, cfg) }
	k := finding.Broker{Name: b.service().name, List: slices.Concat(askAll(ctx, targets, check)...)}
	k.Answered = !slices.ContainsFunc(k.List, func(f finding.Finding) bool { return f.Err != nil })
	b.destination(targets).CheckTopics(&k, topics)
	if b.service().hasFilters {
		checkHeaders(&k.List, cfg)
	}
	return k
}
