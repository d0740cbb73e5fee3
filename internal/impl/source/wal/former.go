package wal

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source/known"
	"github.com/walferry/walferry/replication"
)

// formerSources returns what keeps the session's decoder from skipping the events of a former source.
func (s *session) formerSources(ctx context.Context) *known.FormerSources {
	ctx = context.WithoutCancel(ctx) // the decoder outlives the opening of the session
	joined := &joinedTables{db: &s.outlet.DB}
	return &known.FormerSources{
		Memory: s.outlet.DB.Memory(),
		Passed: func(at event.Position) bool { return s.resumed.Covers(at.CommitLSN, at.Index) },
		Joined: func(table string, looksLikeOutbox bool, at event.Position) error {
			return joined.check(ctx, table, looksLikeOutbox, at)
		},
		New:  func(oid uint32, name string) { s.coverage.totals.Load().BeginNew(oid, name) },
		Warn: func(source, why string) { s.outlet.DB.Log.Warn().Str("source", source).Msg(why) },
	}
}

// checkNames fails if a table differs from an entry of outbox only by case or quotes. It warns once of patterns without a table.
func (r *Runner) checkNames(ctx context.Context, conn *pgx.Conn) error {
	unmatched, err := r.outlet.DB.Sources().CheckNames(ctx, conn)
	if len(unmatched) > 0 && !r.named {
		r.named = true
		r.outlet.DB.Log.Warn().Strs("patterns", unmatched).Msg("no table matches these patterns of outbox, so nothing is published for them until there is one")
	}
	return err
}

// checkNotPolled is for a slot without a checkpoint. It fails if the slot would take the place of polling, whose pending rows it does not have.
func (r *Runner) checkNotPolled(ctx context.Context) error {
	return r.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error { return r.notPolled(ctx, conn) })
}

// explainMissingTable returns err, or what has become of the table that err says is missing.
func (r *Runner) explainMissingTable(ctx context.Context, err error) error {
	if !errors.Is(err, replication.ErrNoTable) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, outlet.OpenTimeout)
	defer cancel()
	if r.outlet.DB.Store != nil {
		values, found := r.outlet.DB.Store.Read(ctx)
		if found == nil {
			_, found = r.outlet.DB.Remember(values).RecallNow(ctx)
		}
		if match.Of[*hint.Error](found) {
			return found
		}
	}
	notMigrated := r.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error { return r.outlet.DB.CheckMigrated(ctx, conn) })
	if errors.Is(notMigrated, replication.ErrNoTable) {
		return notMigrated
	}
	return err
}
