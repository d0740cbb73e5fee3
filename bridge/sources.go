package bridge

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/source/known"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/replication"
)

// guard returns what keeps the session's decoder from skipping the events of a former source.
func (s *session) guard() *known.Guard {
	return &known.Guard{
		Memory: s.base.Memory(),
		Passed: func(at event.Position) bool { return s.resumed.Covers(at.CommitLSN, at.Index) },
		Warn:   func(source, why string) { s.log.Warn().Str("source", source).Msg(why) },
	}
}

// checkNames fails if a table differs from an entry of outbox only by case or quotes. It warns once of patterns without a table.
func (s *session) checkNames(ctx context.Context, conn *pgx.Conn) error {
	unmatched, err := s.base.Sources().CheckNames(ctx, conn)
	if len(unmatched) > 0 && !s.named {
		s.named = true
		s.log.Warn().Strs("patterns", unmatched).Msg("no table matches these patterns of outbox, so nothing is published for them until there is one")
	}
	return err
}

// checkNotPolled is for a slot without a checkpoint. It fails if the slot would take the place of polling, whose pending rows it does not have.
func (s *session) checkNotPolled(ctx context.Context) error {
	return s.options.WithSQL(ctx, func(conn *pgx.Conn) error {
		r, err := poll.Find(ctx, conn, s.db.Name)
		if err == nil && r != nil && r.Switched == "" {
			return poll.ErrStillPolled
		}
		return err
	})
}

// explainMissingTable returns err, or what has become of the table that err says is missing.
func (b *Bridge) explainMissingTable(ctx context.Context, err error) error {
	if b.state == nil || !errors.Is(err, replication.ErrNoTable) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	values, found := b.state.Read(ctx)
	if found == nil {
		_, found = b.base.Remember(values).RecallNow(ctx)
	}
	if of[*hint.Error](found) {
		return found
	}
	return err
}
