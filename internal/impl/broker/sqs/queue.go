package sqs

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go/logging"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/impl/broker/sender"
)

// How long the result of a search for credentials is used. Parallel requests share a failure too, because a search may take seconds.
const (
	keepLogin   = time.Minute
	keepFailure = time.Second
)

// usualHost matches the host in the URLs that AWS gives to queues.
var usualHost = regexp.MustCompile(`^sqs\.[a-z0-9-]+\.amazonaws\.com(\.cn)?$`)

// queue sends requests for one queue. It is safe for concurrent use.
type queue struct {
	config.Queue
	url   *url.URL
	name  string // for people
	login awsiam.Login

	mu      sync.Mutex
	http    *http.Client // nil until the first login; it outlives each client
	client  *sqs.Client
	failure error     // of the latest search for credentials
	renewal time.Time // when client or failure is out of date
}

func newQueue(settings config.Queue) *queue {
	u, _ := url.Parse(settings.URL) // the configuration has checked it
	name := fmt.Sprintf("%s (%s)", settings.Key(), path.Base(u.Path))
	return &queue{Queue: settings, url: u, name: name, login: awsiam.Login{Region: settings.AWSRegion}}
}

// connect returns a client with recent credentials.
func (q *queue) connect(ctx context.Context) (*sqs.Client, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Now().Before(q.renewal) {
		return q.client, q.failure
	}
	cfg, err := q.login.Config(ctx, q.url.Hostname())
	q.failure = err
	if err != nil {
		q.renewal = time.Now().Add(keepFailure)
		return nil, err
	}
	if q.http == nil {
		q.http = newHTTPClient(cfg, q.Concurrency)
	}
	q.client = sqs.NewFromConfig(cfg, q.configure)
	q.renewal = time.Now().Add(keepLogin)
	return q.client, nil
}

func (q *queue) configure(o *sqs.Options) {
	o.HTTPClient = q.http
	o.Logger = logging.Nop{}
	o.Retryer = aws.NopRetryer{} // the sender repeats
	o.RetryMaxAttempts = 0
	o.DisableMessageChecksumValidation = true // see outcomesOf
	// For the usual host, the client knows better: AWS's configuration may ask for FIPS or IPv6.
	if o.BaseEndpoint == nil && !usualHost.MatchString(q.url.Host) {
		o.BaseEndpoint = new(q.url.Scheme + "://" + q.url.Host)
	}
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
func (q *queue) renewLogin(rejected *sqs.Client) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.client == rejected {
		q.login.Forget()
		q.renewal = time.Time{}
	}
}

// send is sender.Endpoint.Send.
func (q *queue) send(ctx context.Context, batch []*message) []sender.Outcome {
	client, err := q.connect(ctx)
	if err != nil {
		return noLogin(err).ForAll(len(batch))
	}
	entries := make([]types.SendMessageBatchRequestEntry, len(batch))
	for i, m := range batch {
		entries[i] = m.Data.Own.entry(m.Value)
		entries[i].Id = new(strconv.Itoa(i))
	}
	answer, err := client.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: &q.URL, Entries: entries})
	if err == nil {
		return outcomesOf(entries, answer)
	}
	o := outcomeOfError(err)
	if o.Cure == checkLogin {
		q.renewLogin(client)
	}
	return o.ForAll(len(batch))
}

// close must not run beside a request.
func (q *queue) close() {
	if q.http != nil {
		q.http.CloseIdleConnections()
	}
}
