package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// errAfterFailure fails a record that has waited for room while an earlier one failed.
var errAfterFailure = errors.New("an earlier event has failed")

// errLimitLowered fails a record that fits the limit that the sink has read. The next sink reads it again.
var errLimitLowered = errors.New("max.message.bytes of its topic may have been lowered")

// limitTrust lets a refused batch be retried once for each max.message.bytes of a topic. If the brokers tell the same limit again, they apply
// another one, and a refused record is poison.
type limitTrust struct {
	trusted atomic.Int32 // 0 if the limit is unknown or wrong
	refuted atomic.Int32 // the limit within which a batch was refused
}

func (l *limitTrust) read(limit int32) {
	if limit == l.refuted.Load() {
		l.trusted.Store(0)
		return
	}
	l.refuted.Store(0)
	l.trusted.Store(limit)
}

// blameLimit adds errLimitLowered to the error of r if that applies. With Config.Screen, the suspects are sent alone instead.
func (k *Sink) blameLimit(r *record, err error) error {
	if k.cfg.Screen || r.isLetter || !errors.Is(err, kerr.MessageTooLarge) {
		return err
	}
	limit := r.topic.trust.trusted.Load()
	if batchSize(&r.Record) > int(limit) {
		return err
	}
	r.topic.trust.refuted.Store(limit)
	return fmt.Errorf("%w: %w", errLimitLowered, err)
}

// window keeps the unacknowledged records of a topic within its max.message.bytes, so that no batch of them exceeds it. A larger record goes alone,
// because it may fit when it is compressed. kgo's own limit for batches would refuse that record.
type window struct {
	limit atomic.Int64
	used  atomic.Int64
	freed chan struct{} // only one goroutine at a time sends to a topic
}

// defaultLimit is Kafka's default of max.message.bytes. The default of kafka.max_record is below it.
const defaultLimit = 1<<20 + 12

// limitBatches keeps the batches of a topic within its limits, or within defaultLimit if they are unknown. A topic that takes every batch gets no window.
func (k *Sink) limitBatches(name string, t *topic, l limits) {
	if k.topics[name] == nil {
		t.window = nil // that of an earlier sink
	}
	t.trust.read(l.maxBatch)
	if k.cfg.Screen && l.maxBatch > 0 { // no larger record gets to the client
		k.batches.Store(name, l.maxBatch)
	}

	limit := cmp.Or(l.maxBatch, defaultLimit)
	if l.segment > 0 {
		limit = min(limit, l.segment)
	}
	switch {
	case t.window != nil:
		t.window.limit.Store(int64(limit))
	case limit < k.maxBatch(name):
		t.window = &window{freed: make(chan struct{}, 1)}
		t.window.limit.Store(int64(limit))
	}
}

// enterWindow waits until r fits into its window. r counts until leaveWindow, also after an error.
func (k *Sink) enterWindow(ctx context.Context, r *record) error {
	w := r.window
	size := int64(batchSize(&r.Record))
	w.used.Add(size)
	for w.used.Load() > max(w.limit.Load(), size) {
		_ = k.client.Flush(k.expired) // see sendDue
		select {
		case <-w.freed:
		case <-ctx.Done():
			return ctx.Err()
		case <-k.client.Context().Done():
			return kgo.ErrClientClosed
		}
	}
	if k.Failed() != nil {
		return errAfterFailure
	}
	return nil
}
