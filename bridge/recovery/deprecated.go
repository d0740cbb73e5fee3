// Package recovery publishes rows from the outbox tables.
//
// Deprecated: Run `walferry recover`.
package recovery

import (
	"context"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/ops/recovery"
)

//nolint:revive // the targets of the aliases have the documentation
type (
	Report = recovery.Report
	Sent   = recovery.Sent
)

// Options configure a recovery.
type Options struct {
	bridge.Options
	DryRun   bool
	Say      func(string)
	Progress func(stage string, done, total int64)
	Sent     func(Sent) error
}

func (o Options) convert() recovery.Options {
	return recovery.Options{DB: wiring.Open(o.Options.Options), DryRun: o.DryRun, Say: o.Say, Progress: o.Progress, Sent: o.Sent}
}

// Run publishes the rows that a lost slot has not sent, and creates a new slot.
func Run(ctx context.Context, o Options) (*Report, error) { return recovery.Run(ctx, o.convert()) }

// Backfill publishes all rows, and creates the first slot.
func Backfill(ctx context.Context, o Options) (*Report, error) {
	return recovery.Backfill(ctx, o.convert())
}

// SlotExists returns the error of a backfill whose slot exists.
func SlotExists(name string) error { return recovery.SlotExists(name) }
