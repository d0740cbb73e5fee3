// Package consumetest is [subscribetest] for handlers of Kafka's records.
package consumetest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
)

// Record is a published event. It is the same type as outbox.Record, so a test can hand what one service wrote to another.
type Record = struct {
	Topic      string
	Key, Value []byte
	Headers    map[string]string
}

// Event is [subscribetest.Event].
func Event(t testing.TB, eventType, key string, data any) Record {
	t.Helper()
	return subscribetest.Event(t, eventType, key, data)
}

// Deliver hands the records to a handler, in order, and returns the first error. Name a record twice to test a duplicate.
func Deliver(ctx context.Context, handle consume.Handler, records ...Record) error {
	for _, r := range Fetch(records...) {
		if err := handle(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// Fetch returns copies of the records as a consumer gets them, for a consume.BatchHandler.
func Fetch(records ...Record) (fetched []*kgo.Record) {
	for i, r := range records {
		c := &kgo.Record{Topic: r.Topic, Offset: int64(i), Timestamp: time.Now(), Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
		for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
			c.Headers = append(c.Headers, kgo.RecordHeader{Key: name, Value: []byte(r.Headers[name])})
		}
		fetched = append(fetched, c)
	}
	return fetched
}

// Inbox is [subscribetest.Inbox].
func Inbox[Tx any](tx Tx) func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error) {
	return subscribetest.Inbox(tx)
}
