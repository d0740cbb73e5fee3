// Package replay publishes events again.
//
// Deprecated: Run `walferry replay` and `walferry checkpoint`.
package replay

import (
	"context"
	"io"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/ops/replay"
)

//nolint:revive // the targets of the aliases have the documentation
type (
	Ask       = replay.Request
	Place     = replay.Place
	Positions = replay.Positions
	Range     = replay.Range
	Report    = replay.Report
	Saved     = replay.Saved
	State     = replay.State
	Target    = replay.Target
	Window    = replay.Window
)

// Options correspond to the flags of the command.
type Options struct {
	bridge.Options
	Ask    Ask
	Resume string
	Target Target
	Lines  io.Writer
	DryRun bool
	Rate   float64
	Say    func(string)
	// Progress gets the finished part as done of total, which have no unit.
	Progress func(done, total, events int64)
}

func (o Options) convert() replay.Options {
	const total = 1_000_000
	return replay.Options{
		DB: wiring.Open(o.Options.Options), Request: o.Ask, Resume: o.Resume, Target: o.Target, Lines: o.Lines, DryRun: o.DryRun, Rate: o.Rate, Say: o.Say,
		Progress: func(events int64, part float64) {
			if o.Progress != nil {
				o.Progress(int64(max(part, 0)*total), total, events)
			}
		},
	}
}

// Run replays from the WAL.
func Run(ctx context.Context, o Options) (*Report, error) { return replay.Run(ctx, o.convert()) }

// FromTable replays the rows of the outbox tables.
func FromTable(ctx context.Context, o Options) (*Report, error) {
	return replay.FromTable(ctx, o.convert())
}

// Save saves the current checkpoint under a name.
func Save(ctx context.Context, o bridge.Options, name string, replace bool) (*checkpoint.Checkpoint, error) {
	return replay.Save(ctx, wiring.Open(o.Options), name, replace)
}

// Forget deletes a saved checkpoint.
func Forget(ctx context.Context, o bridge.Options, name string) error {
	return replay.Forget(ctx, wiring.Open(o.Options), name)
}

// ReadPositions returns the checkpoints of a database.
func ReadPositions(ctx context.Context, o bridge.Options) (*Positions, error) {
	return replay.ReadPositions(ctx, wiring.Open(o.Options))
}

// ReadWindow returns the range that can be replayed.
func ReadWindow(ctx context.Context, o bridge.Options) (*Window, error) {
	return replay.ReadWindow(ctx, wiring.Open(o.Options))
}
