package wal

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Proof implements source.Source. The evidence is the stored streak.
func (s Slot) Proof(ctx context.Context) (source.Proof, error) {
	if s.db.Store == nil {
		return source.Proof{}, nil
	}
	values, err := s.db.Store.Read(ctx)
	if err != nil {
		return source.Proof{}, err
	}
	return s.ProofAfter(ctx, values, "")
}

// ProofAfter implements source.Source.
func (s Slot) ProofAfter(_ context.Context, values state.Values, passed string) (source.Proof, error) {
	return source.Proof{Values: values, Passed: passed, Polled: state.ProgressCopyKey.In(values, s.db.CheckpointKey()) != nil}, nil
}

// AwaitProof implements source.Source. The streak covers only what the bridge has passed, so it always waits for all rows.
func (s Slot) AwaitProof(ctx context.Context, conn *pgx.Conn, w source.Wait, _ bool) (now source.Moment, p source.Proof, err error) {
	if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return now, p, err
	}
	if now, _, err = verifyComplete(ctx, s.db, conn, w); err != nil {
		return now, p, err
	}
	if now.Snapshot == "" {
		return now, p, hint.Errorf("connect to the primary", "the server returned no transaction snapshot")
	}
	if err := halt.AwaitBridge(ctx, s.db, conn, now, w); err != nil {
		return now, p, err
	}
	_, values, err := verifyComplete(ctx, s.db, conn, w) // somebody other than the bridge may have advanced the slot
	if err == nil {
		p, err = s.ProofAfter(ctx, values, now.Snapshot)
	}
	return now, p, err
}

// verifyComplete is Verify. It also fails while an accepted gap is not recovered, or the bridge has another configuration.
func verifyComplete(ctx context.Context, db database.DB, conn *pgx.Conn, w source.Wait) (source.Moment, state.Values, error) {
	now, values, err := db.Source().Verify(ctx, conn)
	if errors.Is(err, state.ErrNone) {
		err = hint.Errorf("set checkpoint.topic, or delete old rows yourself", "without checkpoints it is not known whether the slot has skipped rows")
	}
	if err != nil {
		return now, nil, err
	}
	if err := source.CheckGaps(values, db.CheckpointKey()); err != nil && !w.DespiteGaps {
		return now, nil, err
	}
	c, err := checkpoint.Parse(values[db.CheckpointKey()])
	for _, t := range db.Database.Outbox {
		if err == nil && c.Membership[t.Table] == "" && !db.Matches[t.Table].Dropped(ctx, conn) {
			err = hint.Errorf("reload or restart `walferry run` with this configuration. If the table has older rows, `walferry repair` then publishes them", "the bridge does not publish table %s yet", t.Table)
		}
	}
	return now, values, err
}

// Passed implements source.Source.
func (s Slot) Passed(values state.Values) (*checkpoint.Checkpoint, error) {
	value := values[s.db.CheckpointKey()]
	if value == nil {
		return nil, nil
	}
	return checkpoint.Parse(value)
}

// Writer implements source.Source. It is the system identifier.
func (s Slot) Writer(values state.Values) string {
	c, _ := s.Passed(values) // a checkpoint that cannot be read names no writer
	if c == nil {
		return ""
	}
	return c.SystemID
}

// ReadServer implements source.Source.
func (Slot) ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error) {
	return replication.ReadServer(ctx, conn)
}
