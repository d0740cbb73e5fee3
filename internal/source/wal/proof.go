package wal

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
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
	return source.Proof{Values: values, Passed: passed, Polled: state.WitnessKey.In(values, s.db.CheckpointKey()) != nil}, nil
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
