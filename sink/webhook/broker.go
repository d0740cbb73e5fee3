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

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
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
	return broker.Traits{Name: "sink.webhook", SeparatesPrefixes: true}
}
