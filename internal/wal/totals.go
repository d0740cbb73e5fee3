package wal

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/sink"
)

// counter stands directly before the sink, so that the totals lack a row that anything before it has dropped.
type counter struct {
	sink.Sink
	totals *audit.Stream // nil if the audit is off
	row    *decode.Event // the sink gets an empty event for a dead letter
	sent   int
}

func (c *counter) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	return c.totals.Send(c.row, func() error { return c.Sink.Publish(ctx, ev, at, done) })
}

// countEvery is after how many events the acknowledged rows are counted, so that they need no memory until the next checkpoint.
const countEvery = 4096

// publishCounted is mode.publish with the audit.
func (f feed) publishCounted(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	s, c := f.s, &f.s.counter
	c.sent++
	if c.sent%countEvery == 0 && c.totals.Acknowledge(s.inflight.Progress()) >= s.outlet.DB.Limits().Chunks { // one event holds up the prefix
		if err := s.mode.awaitAcks(ctx); err != nil {
			return err
		}
	}
	c.Sink, c.row = to, s.decoder.Event()
	return s.mode.publish(ctx, c, ev, at)
}

func (f feed) WithdrawTotals() {
	f.s.counter.totals.Withdraw()
	f.s.ticks.wake()
}

// Counts implements source.Source. A row is visible before the bridge gets it, so the bridge has to pass the present moment.
func (s Slot) Counts(ctx context.Context, conn *pgx.Conn, w source.Wait, passed bool) (audit.Counts, error) {
	if passed {
		now, _, err := s.Verify(ctx, conn)
		if err == nil {
			err = halt.AwaitBridge(ctx, s.db, conn, now, w)
		}
		if err != nil {
			return audit.Counts{}, err
		}
	} else if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return audit.Counts{}, err
	}
	for attempt := 1; ; attempt++ {
		_, values, err := s.Verify(ctx, conn)
		if err != nil {
			return audit.Counts{}, err
		}
		counts, err := audit.StoredCounts(values, s.db.CheckpointKey())
		if !errors.Is(err, audit.ErrIncomplete) || attempt == 5 {
			return counts, err
		}
		wait.For(ctx, waitEvery)
	}
}
