// Package amazon is the broker that sends events to queues of Amazon SQS, or to topics of Amazon SNS. An event is delivered when an answer
// lists it as successful. Neither can be read back. What differs between the two is in sqs.go, sns.go and subscriptions.go.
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
//   - A message that is too large has no code of its own. See limit.go.
//   - SNS acknowledges a message that it then discards: one with more than ten attributes on its way to a queue with raw delivery, and one
//     that lacks the attribute of a filter. For filters, the values of attributes must also be valid inside a JSON string.
//
// Package sender queues, paces and repeats the requests. test/integration/destinations/sqs tests both.
package amazon

import (
	"cmp"
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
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
	return broker.Traits{Name: b.service().key, SeparatesPrefixes: true}
}
