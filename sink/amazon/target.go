package amazon

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go/logging"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sender"
)

// How long the result of a search for credentials is used. Parallel requests share a failure too, because a search may take seconds.
const (
	keepLogin   = time.Minute
	keepFailure = time.Second
)

// client makes the requests for one target, with fixed credentials.
type client interface {
	// send sends a batch, whose entries have their index as their id.
	send(ctx context.Context, batch []*message) (answer, error)
	// settings returns what AWS calls the attributes of the target.
	settings(ctx context.Context) (map[string]string, error)
	// checkLosses adds the findings on how the target can lose a message that it has acknowledged.
	checkLosses(ctx context.Context, cfg *config.Config, found *finding.List, settings map[string]string)
}

// target is a queue of SQS, or a topic of SNS. It is safe for concurrent use.
type target struct {
	service     *service
	name        string // for people
	fifo        bool
	patterns    []string
	concurrency int
	login       awsiam.Login
	host        string // may tell the region
	newClient   func(aws.Config) client
	abort       func(error) // fails the sink

	limit atomic.Int64 // of a message, in bytes; 0 before the first readLimit

	mu      sync.Mutex
	http    *http.Client // nil until the first login; it outlives each client
	client  client
	failure error     // of the latest search for credentials
	renewal time.Time // when client or failure is out of date
}

// connect returns a client with recent credentials.
func (t *target) connect(ctx context.Context) (client, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.renewal) {
		return t.client, t.failure
	}
	cfg, err := t.login.Config(ctx, t.host)
	t.failure = err
	if err != nil {
		t.renewal = time.Now().Add(keepFailure)
		return nil, err
	}
	if t.http == nil {
		t.http = newHTTPClient(cfg, t.concurrency)
	}
	cfg.HTTPClient = t.http
	cfg.Logger = logging.Nop{}
	cfg.Retryer = func() aws.Retryer { return aws.NopRetryer{} } // the sender repeats
	cfg.RetryMaxAttempts = 0
	t.client = t.newClient(cfg)
	t.renewal = time.Now().Add(keepLogin)
	return t.client, nil
}

// newHTTPClient returns AWS's client, but with a connection for each parallel request, and without redirects.
func newHTTPClient(cfg aws.Config, connections int) *http.Client {
	configured, ok := cfg.HTTPClient.(*awshttp.BuildableClient) // it has the certificates of AWS_CA_BUNDLE
	if !ok {
		configured = awshttp.NewBuildableClient()
	}
	transport := configured.GetTransport()
	transport.MaxIdleConns = connections
	transport.MaxIdleConnsPerHost = connections
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// renewLogin lets the next request search for credentials again, unless that has happened since rejected was made.
func (t *target) renewLogin(rejected client) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.client == rejected {
		t.login.Forget()
		t.renewal = time.Time{}
	}
}

// send is sender.Endpoint.Send.
func (t *target) send(ctx context.Context, batch []*message) []sender.Outcome {
	c, err := t.connect(ctx)
	if err != nil {
		return noLogin(err).ForAll(len(batch))
	}
	var outcomes []sender.Outcome
	if a, err := c.send(ctx, batch); err == nil {
		outcomes = t.service.outcomesOf(a)
	} else {
		outcomes = t.service.outcomeOfError(err).ForAll(len(batch))
	}
	if t.service.rejectsLogin(outcomes[0]) {
		t.renewLogin(c)
	}
	t.refit(ctx, batch, outcomes)
	return outcomes
}

// settings returns those of the target, or why they cannot be read.
func (t *target) settings(ctx context.Context) (_ map[string]string, failure *sender.Outcome) {
	c, err := t.connect(ctx)
	if err != nil {
		return nil, new(noLogin(err))
	}
	settings, err := c.settings(ctx)
	if err != nil {
		return nil, new(t.service.outcomeOfError(err))
	}
	return settings, nil
}

// hasAnswered reports whether a result of settings shows that the address and the login work. A role may be allowed only to send.
func (t *target) hasAnswered(failure *sender.Outcome) bool {
	return failure == nil || t.service.causeOf(failure.Status) == denied
}

// close must not run beside a request.
func (t *target) close() {
	if t.http != nil {
		t.http.CloseIdleConnections()
	}
}

const (
	whyLoss      = "walferry counts such an event as delivered, and `keep` deletes its row"
	whyStandard  = "it keeps no order and drops no duplicates"
	checkTimeout = 15 * time.Second
)

// askAll calls ask for all targets in parallel, and returns the results in their order.
func askAll[T any](ctx context.Context, targets []*target, ask func(*target, context.Context) T) []T {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	results := make([]T, len(targets))
	var requests sync.WaitGroup
	for i, t := range targets {
		requests.Go(func() {
			defer t.close()
			results[i] = ask(t, ctx)
		})
	}
	requests.Wait()
	return results
}

func (t *target) reach(ctx context.Context) error {
	if _, failure := t.settings(ctx); !t.hasAnswered(failure) {
		return t.errorOf(failure)
	}
	return nil
}

// errorOf returns a failure of settings as an error.
func (t *target) errorOf(o *sender.Outcome) error {
	cure := cmp.Or(o.Cure, "try again")
	if t.service.causeOf(o.Status) == mayBeTooLarge { // the only parameter of this request is the address
		cure = checkAddress
	}
	return hint.Errorf(cure, "%s %s", t.name, o.What)
}

func (t *target) check(ctx context.Context, cfg *config.Config) (found finding.List) {
	noun := t.service.noun
	whyFailure := "its events wait in Postgres, and soon those of the other " + noun + "s too"
	c, err := t.connect(ctx)
	if err != nil {
		found.Fail("login", whyFailure, t.errorOf(new(noLogin(err))))
		return found
	}
	settings, failure := t.settings(ctx)
	if !t.hasAnswered(failure) {
		found.Fail(noun, whyFailure, t.errorOf(failure))
		return found
	}
	if !t.fifo {
		found.Add(finding.Note, "order", t.name+" is a standard "+noun, whyStandard, "if consumers need the order, use a FIFO "+noun)
	}
	if failure != nil { // the bridge needs another permission, which it may have
		found.Add(finding.Warning, noun, t.name+" "+failure.What, "its size limit is not known, nor are the settings that lose messages",
			t.service.allow(t.service.readAction))
		return found
	}
	saysFIFO := settings["FifoQueue"] == "true" || settings["FifoTopic"] == "true"
	if t.fifo && !saysFIFO {
		found.Add(finding.Failure, noun, t.name+" is no FIFO "+noun+", in spite of its name", whyStandard, "create it again as a FIFO "+noun)
		return found
	}
	found.OK(noun, "%s exists; only an event can check the permission to send", t.name)
	found.OK("message size", "%s takes messages of %d bytes; a larger event is poison", t.name, t.service.limitIn(settings))
	c.checkLosses(ctx, cfg, &found, settings)
	return found
}

// checkHeaders names the configured headers that no filter can see.
func checkHeaders(found *finding.List, cfg *config.Config) {
	hidden := map[string]bool{}
	for _, db := range cfg.Databases {
		if config.For(cfg, db).Sink.SNS == nil {
			continue
		}
		for _, source := range db.Sources() {
			plain := config.AttributeHeaders(source)
			for name := range source.Headers {
				if !slices.Contains(plain, name) {
					hidden[name] = true
				}
			}
		}
	}
	if len(hidden) > 0 {
		found.Add(finding.Note, "headers", "these headers are only in "+attributeHeaders+": "+strings.Join(slices.Sorted(maps.Keys(hidden)), ", "),
			"a subscription that filters by one of them gets no event", "if a filter needs one, give it a name that AWS allows; see docs/guides/sqs.md")
	}
}

// The range of MaximumMessageSize, which counts the body and the attributes.
const (
	lowestLimit  = 1 << 10
	highestLimit = 1 << 20
)

// limitTimeout is short, because the events for other targets wait meanwhile.
const limitTimeout = 5 * time.Second

// readLimit asks for the limit. Without an answer it returns the last one, or the highest, so that an outage makes no event poison.
func (t *target) readLimit(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	if settings, failure := t.settings(ctx); t.hasAnswered(failure) {
		t.limit.Store(int64(t.service.limitIn(settings)))
	}
	t.limit.CompareAndSwap(0, highestLimit)
	return int(t.limit.Load())
}

// fit makes a new message fit the target, or rejects it. It first asks for the limit again, which may have been raised.
func (t *target) fit(ctx context.Context, e *envelope) error {
	if e.size <= max(lowestLimit, int(t.limit.Load())) {
		return nil
	}
	limit := t.readLimit(ctx)
	switch e.shrinkTo(limit); {
	case e.size > highestLimit:
		return route.Reject(route.TooLarge, t.service.tooLarge, e.size, highestLimit)
	case e.size > limit:
		return route.Reject(route.TooLarge, "it has %d bytes with its encoding and attributes, the %s's MaximumMessageSize allows %d", e.size, t.service.noun, limit)
	}
	return nil
}

// refit deals with the messages that may have failed for their size. The limit has then been lowered, or fit could not read it.
func (t *target) refit(ctx context.Context, batch []*message, outcomes []sender.Outcome) {
	limit := sync.OnceValue(func() int { return t.readLimit(ctx) })
	for i, m := range batch {
		o := &outcomes[i]
		e := &m.Data.Own
		switch alone := o.Particular || len(batch) == 1; {
		case !alone && o.Status == batchTooLong: // the limit of a topic is also that of a batch
			o.Meaning = sender.Refused // the sender splits it without a pause
		case alone && t.service.causeOf(o.Status) == mayBeTooLarge && e.size > lowestLimit:
			e.shrinkTo(lowestLimit) // the role may not be allowed to read the limit
			if e.size > limit() {   // only Publish can make a claim check, so the event must pass it again
				t.abort(broker.NewError(sink.Retry, "", fmt.Errorf("%s now takes only messages of %d bytes", t.name, limit())))
			}
		}
	}
}
