// Package consumetest hands events to a handler in a test, without a broker.
package consumetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

// Record is a published event. It is the same type as outbox.Record, so a test can hand what one service wrote to another.
type Record = struct {
	Topic      string
	Key, Value []byte
	Headers    map[string]string
}

// Event returns the record of a new event, with the headers id and eventType. data is encoded as JSON, unless it is a []byte. nil is a tombstone.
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

// Inbox returns an inbox in memory, for consume.WithInbox and consume.Once in a test without a database. Handlers get tx. It remembers the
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
