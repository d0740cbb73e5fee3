package recovery

import (
	"context"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/proof/table"
)

// Skip implements `walferry dlq skip`: it makes the bridge skip the rest of a transaction, starting at a change that Postgres cannot
// send. First it publishes the transaction's rows that are still in the outbox tables but missing from Kafka. If it is killed, run it
// again. Its errors are *bridge.Error.
func Skip(ctx context.Context, o Options, at event.Position) (*Report, error) {
	r := &recovery{Options: o}
	defer r.close(ctx)
	err := bridge.SkipTransaction(ctx, wiring.OptionsOf(o.Settings), at, r.publishTransaction)
	return &r.report, bridge.Explain(o.Database.Name, err)
}

// publishTransaction publishes the outbox rows of Postgres transaction t that are missing from their topics.
func (r *recovery) publishTransaction(ctx context.Context, t decode.Transaction) error {
	cfg, err := r.connect(ctx)
	if err != nil {
		return err
	}
	if r.snapshot, err = table.Open(ctx, cfg, ""); err != nil {
		return err
	}
	r.transaction, r.bound.from = &table.Transaction{XID: t.XID, Committed: t.Committed}, r.byCommit(t.Committed.Add(-clockSkew))
	r.tell("transaction %d, committed %s, is skipped from event %s on", t.XID, t.Committed.UTC().Format(time.RFC3339), t.Next)
	if err := r.publishMissing(ctx); err != nil {
		return err
	}
	r.note("lost: logical messages that it wrote after that, and rows that were deleted since")
	if !r.snapshot.CommitTimes {
		r.note("without track_commit_timestamp, rows that it wrote after a SAVEPOINT cannot be found. Once walferry has caught up, `walferry repair` publishes them")
	}
	return nil
}

// reportLost reports a row that cannot be published.
func (r *recovery) reportLost(e *table.RowError) {
	r.report.Lost++
	if r.report.Lost <= maxNamedRows {
		r.notef("lost: %v", e)
	}
}

// maxNamedRows is how many unpublishable rows are listed individually. Further rows are only counted.
const maxNamedRows = 100
