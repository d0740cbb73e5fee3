// Package setup creates outbox tables, publication and slot.
//
// Deprecated: Run `walferry init`.
package setup

import (
	"context"

	"github.com/walferry/walferry/bridge"
	former "github.com/walferry/walferry/bridge/recovery" //nolint:staticcheck // deprecated together with this package
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/ops/setup"
)

// Run creates what is missing, and reports each step to did.
func Run(ctx context.Context, o bridge.Options, did func(string)) error {
	return setup.Run(ctx, wiring.Open(o.Options), did)
}

// Backfill is like Run, but also publishes the rows that the tables have.
func Backfill(ctx context.Context, o former.Options) (*recovery.Report, error) {
	return setup.Backfill(ctx, recovery.Options{DB: wiring.Open(o.Options.Options), DryRun: o.DryRun, Say: o.Say, Progress: o.Progress, Sent: o.Sent})
}

// SQL returns what `walferry init --print` prints.
func SQL(db config.Database) (string, error) { return setup.SQL([]config.Database{db}) }
