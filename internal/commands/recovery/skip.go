package recovery

import (
	"context"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wiring"
)

// Skip implements `walferry dlq skip`: it makes the bridge skip the rest of a transaction, starting at a change that
// Postgres cannot send. First it publishes the transaction's rows that are still in the outbox tables but missing from
// their topics. If it is killed, run it again. Its errors are *bridge.Error.
func Skip(ctx context.Context, o Options, at event.Position) (*Report, error) {
	r := newRecovery(&request{Options: o})
	var (
		report Report
		pg     *primary // its lock must last until SkipTransaction has written the checkpoint
	)
	defer func() {
		if pg != nil {
			pg.close(ctx)
		}
	}()
	rescue := func(ctx context.Context, t decode.Transaction) (err error) {
		if pg, err = r.inspector.connect(ctx); err != nil {
			return err
		}
		report, err = r.publishTransaction(ctx, pg, t)
		return err
	}
	err := bridge.SkipTransaction(ctx, wiring.ProcessOf(o.DB), o.DB.Settings, at, rescue)
	return &report, bridge.Explain(o.DB.Database.Name, err)
}

// publishTransaction publishes the outbox rows of Postgres transaction t that are missing from their topics.
func (r *recovery) publishTransaction(ctx context.Context, pg *primary, t decode.Transaction) (Report, error) {
	snapshot, err := table.Open(ctx, pg.config, "")
	if err != nil {
		return Report{}, err
	}
	defer snapshot.Close(ctx)
	p := plan{
		transaction: &table.Transaction{XID: t.XID, Committed: t.Committed},
		bound:       bound{from: r.byCommit(t.Committed.Add(-commands.ClockSkew))},
	}
	r.tell("transaction %d, committed %s, is skipped from event %s on", t.XID, t.Committed.UTC().Format(time.RFC3339), t.Next)
	out, err := r.sender.publishMissing(ctx, pg, p, snapshot)
	if err != nil {
		return out.report, err
	}
	r.note("lost: logical messages that it wrote after that, and rows that were deleted since")
	if !snapshot.CommitTimes {
		r.note("without track_commit_timestamp, rows that it wrote after a SAVEPOINT cannot be found. Once walferry has caught up, `walferry repair` publishes them")
	}
	return out.report, nil
}
