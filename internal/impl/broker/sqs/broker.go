// Package sqs is the broker that sends events to FIFO queues of Amazon SQS. An event is delivered when an answer lists it as successful.
// Queues cannot be read back.
//
// The traps of SQS and of AWS's client:
//
//   - An answer with the status 200 can list failures, and SQS stores the other entries, even later ones of the same group.
//   - SenderFault does not mean that the event is at fault: it also comes with throttling, and with a wrong KMS key. Only the code decides.
//   - A duplicate is answered like a new message. So a command that repeats events on purpose needs other ids than the bridge.
//   - The client replaces invalid UTF-8, and SQS stores the damaged body.
//   - The client's own comparison of checksums fails the whole batch, and panics at an entry without an id.
//   - The client sends to AWS whatever the host of the queue's URL is. It repeats requests, and keeps only 10 connections.
//   - The text of an error may quote the message, so only its code is shown.
//
// Package sender queues, paces and repeats the requests. test/sqs tests both.
package sqs

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/broker/sender"
	"github.com/walferry/walferry/internal/impl/broker/window"
	"github.com/walferry/walferry/sink"
)

const (
	maxBatch = 10
	// maxBatchBytes ends a batch. It is the former limit of SQS, so that it also fits queues and other servers that still have it.
	maxBatchBytes = 256 << 10
	// requestTimeout is far below the five minutes in which SQS recognizes the repetition of a request.
	requestTimeout = 30 * time.Second
)

// Broker implements broker.Broker, broker.Authorizing and broker.Checked.
type Broker struct {
	Queues     config.Queues
	Database   string
	MaxRecords int // limits the events that are not acknowledged
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	ids := window.NewIDs(b.Database, cfg)
	d := b.destination()
	d.Prepare = func(m *message, ev *decode.Event) (size int, err error) {
		m.Data.Own, size, err = layOut(&m.Message, string(ids.OfWrite(&m.Ref, ev)))
		return size, err
	}
	var queues []*queue
	for i, settings := range b.Queues {
		q := newQueue(settings)
		queues = append(queues, q)
		d.Endpoints[i].Name = q.name
		d.Endpoints[i].Send = q.send
	}
	d.Close = func() {
		for _, q := range queues {
			q.close()
		}
	}
	return sender.Open(ctx, cfg, d)
}

// destination returns the settings for the sender. It gives up no event by itself: what SQS can never take is known before it is sent.
func (b Broker) destination() sender.Destination[envelope] {
	d := sender.Destination[envelope]{
		Key: "sink.sqs", Noun: "queue", Unroutable: "no queue of sink.sqs takes its topic", MaxRecords: b.MaxRecords,
	}
	for _, q := range b.Queues {
		d.Endpoints = append(d.Endpoints, sender.Endpoint[envelope]{
			Topics: q.Topics, Concurrency: q.Concurrency, Batch: maxBatch, BatchBytes: maxBatchBytes, Timeout: requestTimeout,
		})
	}
	return d
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(_ context.Context, prefix string, topics []string) (unchecked string, err error) {
	return "the permission sqs:SendMessage", b.destination().CheckReplay(prefix, topics)
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker. The sender gives a replay only to queues whose patterns spell out its prefix.
func (Broker) Traits() broker.Traits {
	return broker.Traits{Name: "sink.sqs", SeparatesPrefixes: true}
}
