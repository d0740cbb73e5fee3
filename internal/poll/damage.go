package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// ErrNoTrigger is the cause of an error if a table lacks the trigger that progress by snapshot needs.
var ErrNoTrigger = errors.New("the trigger is missing")

// IsMissing reports whether err says that the progress, a table or its trigger does not exist.
func IsMissing(err error) bool {
	return match.Is(ErrNotSetUp, replication.ErrNoTable, ErrNoTrigger)(err)
}

// Inspect implements source.Source.
func (s Source) Inspect(ctx context.Context, conn *pgx.Conn) (*source.Damage, error) {
	_, values, cause := s.Verify(ctx, conn)
	gap, isGap := errors.AsType[*GapError](cause)
	repairable := IsMissing(cause) || (isGap && !gap.Configured)
	if !repairable {
		return nil, cause
	}
	d := &source.Damage{Cause: cause, Kind: guard.Gone, Unbounded: true}
	if errors.Is(cause, ErrNotSetUp) {
		if state.ProgressCopyKey.In(values, s.of.CheckpointKey()) == nil {
			d.Kind = guard.NeverSetUp
		}
		return d, nil
	}
	replaced, err := New(s.of).AnyReplaced(ctx, conn)
	if err != nil {
		return nil, err
	}
	d.Unbounded = replaced
	switch {
	case isGap:
		d.Kind = guard.Gap
	case !replaced:
		d.Kind = guard.Incomplete
	}
	return database.NoteMigration(ctx, s.of, conn, d), nil
}
