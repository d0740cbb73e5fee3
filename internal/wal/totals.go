package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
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
