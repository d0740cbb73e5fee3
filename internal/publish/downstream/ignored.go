package downstream

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/sink"
)

// NoteIgnoredTopics stores how ignore.topics has changed. Call it before the first event.
func (s *Session) NoteIgnoredTopics(ctx context.Context) error {
	if s.Store == nil {
		return nil
	}
	changed, err := ignored.Follow(ctx, s.DB, s.Store.Values())
	if len(changed) == 0 {
		return err
	}
	added, lifted := ignored.Changes(s.DB.Settings, s.Store.Values())
	var stale []config.Database
	if len(added) > 0 { // a topic may have moved to one of them, whose session need not have started yet
		stale = s.DB.Neighbours()
	}
	if len(lifted) > 0 {
		stale = append(stale, s.DB.Database)
		s.DB.Log.Warn().Strs("patterns", lifted).Str("hint", "`walferry status` says how to publish those that are still there").
			Msg("some topics are no longer ignored, but their earlier events are not published")
	}
	if err := s.withdrawReleases(ctx, stale); err != nil {
		return err
	}
	return s.Store.Write(ctx, changed)
}

// withdrawReleases keeps other readers from deleting rows that these databases may have released only because they ignored them.
func (s *Session) withdrawReleases(ctx context.Context, databases []config.Database) error {
	for _, db := range databases {
		err := s.DB.PG.With(ctx, func(conn *pgx.Conn) error { return readers.Withdraw(ctx, conn, &db) })
		if readers.LacksRight(err) {
			s.DB.Log.Warn().Err(err).Str("hint", readers.HowToRegister).Msg("rows of a topic that has moved may be deleted before they are replayed")
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Ignore implements publish.Output. The source passes the event like any other, so that its progress and its totals have it.
func (s *Session) Ignore(ctx context.Context, ev *decode.Event, at time.Time) error {
	if s.attempt.control != nil {
		return s.feed.Publish(ctx, held{s.Sink}, ev, at)
	}
	s.Monitor.IgnoredEvents.Inc()
	return s.feed.Publish(ctx, dropped{}, ev, at)
}

// dropped is a sink that sends nothing, and answers at once. A Feed calls only its Publish, and takes answers from any goroutine.
type dropped struct{ sink.Sink }

func (dropped) Publish(_ context.Context, _ *decode.Event, _ time.Time, done func(error)) error {
	done(nil)
	return nil
}
