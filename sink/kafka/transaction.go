package kafka

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transaction tracks the published events whose Kafka transaction is not committed yet. The caller must ensure that the publishing and committing
// goroutines take turns using it. Events that are published during a commit are held back for the next transaction.
type transaction struct {
	done         []func(error) // the done callback of each uncommitted event, in order
	cut          bool          // a commit is in progress
	events       int           // number of events being committed; their callbacks are done[:events]
	held         []*record     // records published during a commit, held back for the next transaction
	heldWindowed int64         // bytes of the held records that have a window
	fillsWindow  bool          // with more held records, Committed would wait for one acknowledgement after another
	bytes        int           // total size of keys, values and header values in the transaction that is being filled
	acknowledged atomic.Int64  // number of events in the open Kafka transaction that the brokers have acknowledged

	// Whether the transaction that is being filled, and the one that is being committed, have a record for a topic that has acknowledged none.
	fillsNewTopic, commitsNewTopic bool
}

// add registers r as uncommitted. If a commit is in progress, add holds r back for the next Kafka transaction and returns true.
func (t *transaction) add(ctx context.Context, r *record) (held bool) {
	t.done = append(t.done, r.done)
	t.bytes += len(r.bytes)
	if !r.topic.hasAcknowledged.Load() {
		t.fillsNewTopic = true
	}
	if t.cut {
		r.Context = ctx
		t.held = append(t.held, r)
		if r.window != nil {
			t.heldWindowed += int64(batchSize(&r.Record))
			t.fillsWindow = t.fillsWindow || t.heldWindowed > r.window.limit.Load()/2
		}
	}
	return t.cut
}

// NewTransactional returns a Sink that publishes into Kafka transactions, which the caller commits. After a commit, consumers see the events and
// their done callbacks run. Before Publish, create a client with the returned options and pass it to Use.
func NewTransactional(ctx context.Context, cfg Config) (*Sink, []kgo.Opt) {
	k := newSink(ctx, cfg)
	k.txn = &transaction{}
	return k, k.options()
}

// Use sets the Kafka client of a transactional Sink. The client must have an open transaction. Sink.Close does not close it.
func (k *Sink) Use(client *kgo.Client) { k.client = client }

// Full reports whether the Kafka transaction being filled has reached the given number of events or bytes. While the previous transaction is being
// committed, both limits are capped at half of what may be in flight, or of a low max.message.bytes.
func (k *Sink) Full(events, bytes int) bool {
	t := k.txn
	if t.cut {
		events, bytes = min(events, k.cfg.MaxBufferedRecords/2), min(bytes, k.cfg.MaxBuffered/2)
		if k.flight != nil { // the next transaction must not outlast its timeout
			bytes = min(bytes, int(k.flight.limit.Load())/2)
		}
	}
	return len(t.done)-t.events >= events || t.bytes >= bytes || t.fillsWindow
}

// Cut begins a commit: events that are published from now on belong to the next transaction.
func (k *Sink) Cut() {
	t := k.txn
	t.cut, t.events, t.bytes = true, len(t.done), 0
	t.commitsNewTopic = t.commitsNewTopic || t.fillsNewTopic
	t.fillsNewTopic = false
}

// AwaitNewTopics waits until Topics.Ends has the topic of each event that was published before Cut. It returns at once if all of these topics have
// acknowledged earlier events. It leaves the failure of a record to Settle.
func (k *Sink) AwaitNewTopics(ctx context.Context) error {
	if !k.txn.commitsNewTopic {
		return nil
	}
	err := k.Flush(ctx)
	if k.Failed() == nil {
		return err
	}
	return nil
}

// Settle waits until the brokers have acknowledged every event that was published before Cut. Commit the Kafka transaction only if Settle returns
// nil, because kgo would commit even if a record has failed. Another goroutine may publish meanwhile.
func (k *Sink) Settle(ctx context.Context) error {
	if err := k.Flush(ctx); err != nil {
		return err
	}
	if published, acknowledged := k.txn.events, int(k.txn.acknowledged.Load()); published != acknowledged {
		return fmt.Errorf("of %d events of a transaction the brokers have acknowledged %d", published, acknowledged)
	}
	return nil
}

// Committed runs the done callbacks of the committed events, and produces the events that were held back during the commit. Call it once the
// next Kafka transaction is open.
func (k *Sink) Committed() {
	t, now := k.txn, time.Now()
	k.lastAck.Store(&now)
	for _, done := range t.done[:t.events] {
		done(nil)
	}
	t.done = slices.Delete(t.done, 0, t.events)
	t.cut, t.events = false, 0
	t.commitsNewTopic = false
	t.acknowledged.Store(0)
	if k.flight != nil {
		k.flight.makeRoom(t.held) // the caller must not wait for the brokers here
	}
	for _, r := range t.held {
		k.produce(r.Context, r)
	}
	t.heldWindowed = 0
	t.fillsWindow = false
	clear(t.held)
	t.held = t.held[:0]
}
