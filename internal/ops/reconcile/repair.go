package reconcile

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

// repair publishes the outbox rows that are missing from Kafka. It fails if no acknowledgement arrives within timeout, because the Kafka
// client retries some errors forever, such as too few in-sync replicas.
type repair struct {
	sink.Sink
	fail    func(error)
	timeout time.Duration

	mu       sync.Mutex
	inFlight int // the number of records that Kafka has not acknowledged yet
	watchdog *time.Timer
}

// newRepair opens the Kafka producer for the missing rows. It fails if the advisory lock was lost, or if a previously absent topic now exists.
func (w *run) newRepair(ctx context.Context, fail func(error)) (*repair, error) {
	if err := w.conn.Ping(ctx); err != nil {
		return nil, fmt.Errorf("the connection that has the lock: %w", err)
	}
	if err := w.checkAbsent(ctx); err != nil {
		return nil, err
	}
	r := &repair{fail: fail, timeout: w.o.Timeout}
	r.watchdog = time.AfterFunc(r.timeout, func() {
		fail(hint.Errorf("check the brokers' logs and min.insync.replicas of the topics, then run it again: it publishes only what is still missing. Or raise --timeout",
			"the brokers have not acknowledged any event for %s", r.timeout))
	})
	r.watchdog.Stop()
	cfg := w.o.TableSinkConfig()
	cfg.Acknowledged = func(*kgo.Record) { r.count(-1) }
	var err error
	r.Sink, err = w.o.OpenSink(ctx, cfg)
	return r, err
}

func (r *repair) close() {
	r.watchdog.Stop()
	r.Close()
}

// publish sends an outbox row to Kafka asynchronously. Call Flush to wait for the acknowledgement.
func (r *repair) publish(ctx context.Context, of decode.Table, t *table.Row) error {
	r.count(1)
	return r.Publish(ctx, &t.Event, time.Now(), t.Done(of, r.fail))
}

// count adds n to the number of unacknowledged Kafka records, and restarts or stops the acknowledgement timeout as needed.
func (r *repair) count(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight += n
	switch {
	case r.inFlight == 0:
		r.watchdog.Stop()
	case n < 0 || r.inFlight == n: // a record was acknowledged, or the first one was sent
		r.watchdog.Reset(r.timeout)
	}
}
