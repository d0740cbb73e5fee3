// Package webhook is the broker that posts events to HTTP endpoints, signed as Standard Webhooks 1.0 says. An event is delivered when its
// request is answered with 2xx. Endpoints cannot be read back.
//
// The traps of HTTP and of Go's client:
//
//   - http.Client follows a redirect with a GET without a body, and returns that page's 200. So requests go to the transport directly.
//   - Errors of the client quote the URL, and parts of a malformed answer. Both may have secrets, so their texts are never shown.
//   - The transport may still read the body of a request after the answer has come, when the window has reused the message.
//   - A request that has timed out may still run, and finish after the next event of its key.
//   - Servers answer some mistakes in TLS with 400, which otherwise refuses one event.
//   - Proxies change the case of header names, and nginx drops those with an underscore. Others act on headers that no list has completely.
//   - The reference verifiers for Python and JavaScript need an id in ASCII and a body in UTF-8. By default they also parse it as JSON.
//
// Package publish makes dead letters of refused events within the session, in late.go. test/webhook tests both.
package webhook

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/broker/window"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink"
)

const (
	// rounds is for how many rounds of parallel requests the window has events. A larger window finds more keys, but takes longer to drain.
	rounds     = 32
	maxPending = 8192
)

// Broker implements broker.Broker, broker.Authorizing, broker.Checked and broker.Probed.
type Broker struct {
	Endpoints  config.Webhooks
	Database   string
	MaxRecords int // limits the events that are not acknowledged
}

// Open implements broker.Broker. It connects to no endpoint, so that one that is down does not stop the others.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	endpoints, err := b.endpointsFor(cfg.Route.TopicPrefix)
	if err != nil {
		return nil, err
	}
	l := newLink(cfg, newLayout(b, cfg))
	parallel := 0
	for _, w := range endpoints {
		c, err := newClient(w)
		if err != nil {
			return nil, err
		}
		l.endpoints = append(l.endpoints, &endpoint{client: c, pace: pace{most: w.Concurrency, limit: w.Concurrency}})
		parallel += w.Concurrency * w.Batch
	}
	pending := min(rounds*parallel, maxPending, b.MaxRecords)
	l.alive, l.stop = context.WithCancel(context.WithoutCancel(ctx))
	l.out = window.New(cfg, window.Limits{Pending: pending, Sent: pending, Answer: math.MaxInt64 / 2}, l) // each request has its own timeout
	if cfg.Retrying {
		return serial{l.out}, nil
	}
	return refuser{l.out, l}, nil
}

// endpointsFor returns the endpoints for topics with a prefix. Their patterns must spell it out, so that a replay reaches no live endpoint by a *.
func (b Broker) endpointsFor(prefix string) (chosen config.Webhooks, err error) {
	for _, w := range b.Endpoints {
		w.Topics = slices.DeleteFunc(slices.Clone(w.Topics), func(pattern string) bool { return !strings.HasPrefix(pattern, prefix) })
		if prefix == "" || len(w.Topics) > 0 {
			chosen = append(chosen, w)
		}
	}
	if len(chosen) == 0 {
		return nil, hint.Errorf(fmt.Sprintf("--in-place sends the events to the live endpoints; or add an endpoint with topics: [%q], before the others", prefix+"*"),
			"no endpoint of sink.webhook asks for topics that begin with %q", prefix)
	}
	return chosen, nil
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(_ context.Context, prefix string, _ []string) (unchecked string, err error) {
	_, err = b.endpointsFor(prefix)
	return "whether the endpoints accept walferry's requests; `walferry doctor --send-test-event` tries that", err
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker.
func (Broker) Traits() broker.Traits { return broker.Traits{Name: "sink.webhook"} }

// refuser is the usual sink. It implements broker.Parker.
type refuser struct {
	*window.Sink[flight]
	link *link
}

func (r refuser) UseFallbacks(f broker.Fallbacks) { r.link.fallbacks = f }
func (refuser) ParksEach()                        {}

// serial is the sink for broker.Config.Retrying.
type serial struct{ *window.Sink[flight] }

// Publish implements sink.Sink.
func (s serial) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	result := make(chan error, 1)
	if err := s.Sink.Publish(ctx, ev, at, func(err error) { result <- err }); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { s.Abort(context.Cause(ctx)) })()
	err := <-result
	if err == nil {
		done(nil)
	}
	return err
}
