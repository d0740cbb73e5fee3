package wal

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/coalesce"
	"github.com/walferry/walferry/replication"
)

const (
	// flushesPerLinger is how often a steady load is flushed in the time of one
	// linger.
	flushesPerLinger = 4
	// maxFlushInterval limits the wait that this adds to an event, because a
	// linger may be a minute.
	maxFlushInterval = 50 * time.Millisecond
)

// openStream opens a stream on a connection that can flush the sink.
func openStream(ctx context.Context, cfg replication.Config, sql *pgx.Conn) (*replication.Stream, *coalesce.Conn, error) {
	var last atomic.Pointer[coalesce.Conn] // pgconn may try several hosts, and uses the last connection
	dial := cfg.Conn.DialFunc
	cfg.Conn = cfg.Conn.Copy()
	cfg.Conn.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		wrapped := coalesce.Wrap(conn)
		last.Store(wrapped)
		return wrapped, nil
	}
	stream, err := replication.Open(ctx, cfg, sql)
	return stream, last.Load(), err
}

// lingerOf returns how long the sinks of b hold an event to fill a batch.
func lingerOf(b broker.Broker) time.Duration {
	if lingering, ok := b.(broker.Lingering); ok {
		return lingering.Linger()
	}
	return 0
}

// flushInterval returns the least time between two flushes of a session that
// has caught up.
func flushInterval(linger time.Duration) time.Duration {
	return min(linger/flushesPerLinger, maxFlushInterval)
}

// idle flushes the sink before the session pauses for a COMMIT. Under a steady
// load it returns the time of the next flush, so that each flush costs one
// question to Postgres.
func (d *atLeastOnce) idle() (until time.Time) {
	if due := d.conn.Hold(); time.Now().Before(due) {
		return due
	}
	if d.unsent { // in a backlog too
		d.Flush()
	}
	return time.Time{}
}

// Pending implements coalesce.Output. Until a backlog has ended, its events
// need no flush, because they wait for the linger.
func (d *atLeastOnce) Pending() bool {
	if !d.unsent {
		return false
	}
	delay := d.stream.MaxReadDelay()
	inTime := delay == 0 || delay < d.linger
	return inTime || d.sentAll
}

// Partial implements coalesce.Output. Postgres sends a transaction only after
// its commit, so the rest follows at once.
func (d *atLeastOnce) Partial() bool { return d.inflight.InTransaction() }

// Flush implements coalesce.Output.
func (d *atLeastOnce) Flush() {
	d.sink.FlushLinger()
	d.unsent = false
}
