package kafka

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
)

const (
	// deadLetterPart is the maximum number of bytes of a dead letter's value per Kafka record. Larger values are split.
	deadLetterPart = 512 << 10
	// anyTopicTakes is a batch size in bytes that every topic accepts, unless its max.message.bytes is below Kafka's default.
	anyTopicTakes = 1_000_000
)

// PublishDeadLetter publishes letter, a Kafka record with the original data of the unpublishable event ev. The done callback works as
// in Publish. A large value is split into consecutive records, numbered by the walferry-part header: 1/3, 2/3, 3/3. So even an
// oversized event fits. The value is copied; nil is a tombstone. All records go to partition 0, so they keep their order.
func (k *Sink) PublishDeadLetter(ctx context.Context, letter *kgo.Record, ev *decode.Event, at time.Time, done func(error)) error {
	if err := k.Failed(); err != nil {
		return err
	}
	topic := k.topics[letter.Topic]
	if topic == nil {
		var err error
		if topic, err = k.ensureTopic(ctx, ev, letter.Topic, true); err != nil {
			return err
		}
	}
	room := k.cfg.Route.MaxRecord - len(letter.Key)
	for _, h := range letter.Headers {
		room -= len(h.Value)
	}
	parts := slices.Collect(slices.Chunk(letter.Value, min(deadLetterPart, max(room, k.cfg.Route.MaxRecord/4))))
	if len(parts) == 0 {
		parts = [][]byte{nil}
	}
	left := len(parts)
	acknowledge := func(err error) { // calls done after the dead letter's last part or first failure; never runs concurrently
		if left--; left == 0 || err != nil && left > 0 {
			left = 0
			done(err)
		}
	}
	for i, value := range parts {
		r := k.records.first()
		r.bytes = append(r.bytes[:0], value...)
		r.Record = kgo.Record{Topic: letter.Topic, Key: letter.Key, Value: r.bytes, Headers: letter.Headers}
		if value == nil {
			r.Value = nil
		}
		if len(parts) > 1 {
			r.Headers = append(slices.Clip(letter.Headers), kgo.RecordHeader{Key: "walferry-part", Value: fmt.Appendf(nil, "%d/%d", i+1, len(parts))})
		}
		r.topic, r.position, r.at, r.done = topic, ev.Position, at, acknowledge
		r.isLetter = true
		r.window = topic.window
		if k.txn == nil || !k.txn.add(ctx, r) {
			k.produce(ctx, r)
		}
	}
	return nil
}
