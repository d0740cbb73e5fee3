// Package subscribetest hands events to a handler in a test, without a broker or its client.
//
// Build a record with [Event], and pass it to your handler with [Deliver]. To see which events the handler writes, call Deliver inside
// outboxtest.Written. Deliver also accepts the records that Written returns, so a test can connect two services.
//
// To test without a database, use [Inbox] as the inbox and outboxtest.Tx as the transaction.
package subscribetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// Record is a published event. It is the same type as outbox.Record, so a test can hand what one service wrote to another.
type Record = struct {
	Topic      string
	Key, Value []byte
	Headers    map[string]string
}

// Event returns the record of a new event, with the headers id and eventType. data is encoded as JSON, unless it is a []byte. nil is a tombstone.
// For another version than 1, set the header eventVersion.
func Event(t testing.TB, eventType, key string, data any) Record {
	t.Helper()
	value, encoded := data.([]byte)
	if !encoded && data != nil {
		var err error
		if value, err = json.Marshal(data); err != nil {
			t.Fatalf("encode the data of %s: %v", eventType, err)
		}
	}
	return Record{Key: []byte(key), Value: value, Headers: map[string]string{"id": rand.Text(), "eventType": eventType}}
}

// Deliver hands the records to a handler, in order, and returns the first error. Name a record twice to test a duplicate.
func Deliver(ctx context.Context, handle subscribe.Handler, records ...Record) error {
	for _, m := range Messages(records...) {
		if err := handle(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// Messages returns copies of the records as a consumer gets them, for a [subscribe.BatchHandler].
func Messages(records ...Record) (messages []event.Message) {
	for _, r := range records {
		m := event.Message{Topic: r.Topic, Time: time.Now(), Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Headers: map[string]string{}}
		maps.Copy(m.Headers, r.Headers)
		messages = append(messages, m)
	}
	return messages
}

// Inbox returns an inbox in memory, for [subscribe.WithInbox] and [subscribe.Once] in a test without a database. Handlers get tx. It remembers the
// events whose handler has returned nil, and rolls nothing back.
func Inbox[Tx any](tx Tx) func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error) {
	var mu sync.Mutex
	seen := map[string]bool{}
	return func(_ context.Context, id string, fn func(Tx) error) (bool, error) {
		mu.Lock()
		defer mu.Unlock()
		if seen[id] {
			return false, nil
		}
		err := fn(tx)
		seen[id] = err == nil
		return err == nil, err
	}
}
