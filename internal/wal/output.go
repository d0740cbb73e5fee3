package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink"
)

// feed is a session as its outlet sees it. It implements downstream.Feed.
type feed struct{ s *session }

func (f feed) Publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	if f.s.counter.totals != nil {
		return f.publishCounted(ctx, to, ev, at)
	}
	return f.s.mode.publish(ctx, to, ev, at)
}

func (f feed) AwaitAcks(ctx context.Context) error { return f.s.mode.awaitAcks(ctx) }

func (f feed) Atomic() bool { return f.s.txn() != nil }

func (f feed) Doubt(ctx context.Context, since event.LSN) error {
	return f.s.coverage.doubtSince(ctx, since)
}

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
