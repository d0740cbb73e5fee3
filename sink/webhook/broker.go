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
// Package sender queues, paces and repeats the requests. test/integration/destinations/webhook tests both.
package webhook

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sender"
)

// maxBatchBytes ends a batch. With base64 and headers it should stay below 1 MiB, which is nginx's default limit.
const maxBatchBytes = 512 << 10

// Broker implements broker.Broker, broker.Authorizing, broker.Checked and broker.Probed.
type Broker struct {
	Endpoints  config.Webhooks
	Database   string
	MaxRecords int // limits the events that are not acknowledged
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	layout := newLayout(b.Database, cfg)
	d := b.destination()
	d.Prepare = layout.prepare
	var clients []*client
	for i, w := range b.Endpoints {
		c, err := newClient(w)
		if err != nil {
			return nil, err
		}
		clients = append(clients, c)
		d.Endpoints[i].Name = c.name
		d.Endpoints[i].Send = func(ctx context.Context, batch []*message) []sender.Outcome {
			return c.post(ctx, layout.request(batch, w.Batch > 1)).ForAll(len(batch))
		}
	}
	d.Close = func() {
		for _, c := range clients {
			c.close()
		}
	}
	return sender.Open(ctx, cfg, d)
}

// destination returns the settings for the sender.
func (b Broker) destination() sender.Destination[content] {
	d := sender.Destination[content]{
		Key: "sink.webhook", Noun: "endpoint", Unroutable: "no endpoint of sink.webhook takes its topic", MaxRecords: b.MaxRecords,
	}
	for _, w := range b.Endpoints {
		d.Endpoints = append(d.Endpoints, sender.Endpoint[content]{
			Topics: w.Topics, Concurrency: w.Concurrency, Batch: w.Batch, BatchBytes: maxBatchBytes, Timeout: w.Timeout, GiveUpAfter: w.GiveUpAfter,
		})
	}
	return d
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(_ context.Context, prefix string, topics []string) (unchecked string, err error) {
	return "whether the endpoints accept walferry's requests; `walferry doctor --send-test-event` tries that", b.destination().CheckReplay(prefix, topics)
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker.
func (Broker) Traits() broker.Traits {
	return broker.Traits{Name: "sink.webhook", SeparatesPrefixes: true, DropsRepeats: true}
}

const (
	whyEndpoint  = "its events wait in Postgres, and soon those of the other endpoints too"
	checkTimeout = 10 * time.Second
)

// Check implements broker.Checked. It sends no request, because a simple receiver would take any for an event.
func (b Broker) Check(ctx context.Context, _ *config.Config, topics []string) finding.Broker {
	k := finding.Broker{Name: "webhooks", List: b.each(ctx, (*client).check)}
	k.Answered = !slices.ContainsFunc(k.List, func(f finding.Finding) bool { return f.Status == finding.Failure })
	b.destination().CheckTopics(&k, topics)
	return k
}

// each checks all endpoints at the same time.
func (b Broker) each(ctx context.Context, check func(*client, context.Context, *finding.List)) finding.List {
	found := make([]finding.List, len(b.Endpoints))
	var checks sync.WaitGroup
	for i, w := range b.Endpoints {
		checks.Go(func() {
			c, err := newClient(w)
			if err != nil {
				found[i].Fail("login", whyEndpoint, err)
				return
			}
			defer c.close()
			check(c, ctx, &found[i])
		})
	}
	checks.Wait()
	return slices.Concat(found...)
}

// Probe implements broker.Probed. Each endpoint gets one event for each form that its real events may have.
func (b Broker) Probe(ctx context.Context, events []broker.TestEvent) finding.List {
	return b.each(ctx, func(c *client, ctx context.Context, found *finding.List) {
		own := slices.DeleteFunc(slices.Clone(events), func(e broker.TestEvent) bool { return !mayTake(c.Topics, e.Topics) })
		if len(own) == 0 { // it is an endpoint for replays
			own = events
		}
		sent := map[form]bool{}
		for _, e := range own {
			if f := formOf(e); !sent[f] {
				sent[f] = true
				c.probe(ctx, e, found)
			}
		}
	})
}

// form is what decides on the layout of a request.
type form struct {
	format, contentType string
	payloadType         uint32
}

func formOf(e broker.TestEvent) form {
	return form{e.Routing.Format, e.Routing.ContentType, e.Event.Layout.Types[decode.RolePayload].OID}
}

// mayTake reports whether an endpoint with the patterns wanted may get events whose topics match the patterns offered.
func mayTake(wanted, offered []string) bool {
	takesOffered := func(pattern string) bool { return route.Allows(wanted, pattern) }
	isOffered := func(pattern string) bool { return route.Allows(offered, pattern) }
	return slices.ContainsFunc(offered, takesOffered) || slices.ContainsFunc(wanted, isOffered)
}
