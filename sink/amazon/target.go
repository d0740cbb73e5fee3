package amazon

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go/logging"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/lib/finding"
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
