package wal

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery"
)

// resumeStreak continues the record of what was streamed. If a gap was accepted, the record has one too.
func (s *session) resumeStreak(ctx context.Context, found checkpoint.ServerState) (*delivery.Streak, error) {
	values := s.Store.Values()
	streak := delivery.Resume(s.DB, values, found)
	if c, err := checkpoint.Parse(values[s.DB.CheckpointKey()]); err != nil || s.trustsSlot {
		streak.Forget(0)
	} else if _, gap := c.Resume(found); gap != nil {
		streak.Break()
	}
	s.resumeParts(ctx, streak)
	s.streak.Store(streak)
	return streak, s.followTables(ctx, true)
}

// resumeParts notes what has happened to the tables and their partitions since the last session.
func (s *session) resumeParts(ctx context.Context, streak *delivery.Streak) {
	if len(s.publication.Load().Names) == 0 {
		return
	}
	err := s.DB.WithSQL(ctx, func(conn *pgx.Conn) error {
		s.lookAtParts(ctx, conn, streak)
		return streak.Renewed(ctx, conn)
	})
	if err != nil {
		s.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
}

// watchParts notes what happens to them during the session. It asks for a new session if the walsender may ignore a partition.
func (s *session) watchParts(ctx context.Context, conn *pgx.Conn) {
	streak := s.streak.Load()
	if streak == nil {
		return
	}
	s.lookAtParts(ctx, conn, streak)
	if until := streak.Ignored(); until > s.staleUntil.Load() {
		s.staleUntil.Store(until)
	}
}

// lookAtParts warns of rows that the slot may not have sent. An error costs no safety: the next call, or a command, sees the same difference.
func (s *session) lookAtParts(ctx context.Context, conn *pgx.Conn, streak *delivery.Streak) {
	ctx, cancel := context.WithTimeout(ctx, WatchInterval)
	defer cancel()
	added, err := streak.Look(ctx, conn)
	if err != nil {
		s.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
	for _, name := range added {
		s.DB.Log.Warn().Str("table", name).Str("hint", delivery.HowToSettle(s.DB)).Msg("the table " + delivery.WhyAdded)
	}
}

// followTables makes the record follow the tables that are published now. fresh says that the session begins.
func (s *session) followTables(ctx context.Context, fresh bool) error {
	streak := s.streak.Load()
	if streak == nil {
		return nil
	}
	s.staleUntil.Store(streak.Distrust(s.staleUntil.Load(), fresh))
	return streak.Follow(ctx, s.DB, s.publication.Load().Membership)
}

// doubtSince withdraws the proof of delivery for all that was committed from an LSN on, because the brokers have lost some of it.
func (s *session) doubtSince(ctx context.Context, lsn event.LSN) error {
	streak := s.streak.Load()
	if streak == nil {
		return nil
	}
	values, _ := s.DB.Store.Read(ctx) // without the index, all proof is withdrawn
	streak.Forget(delivery.EndedBefore(checkpoint.Index(values, s.DB.CheckpointKey()), lsn))
	return s.followTables(ctx, false)
}

// observe offers a snapshot to the next checkpoints. The publication was intact after it, so the slot sends every row that it sees.
func (s *session) observe() {
	if k, slot := s.keeper.Load(), s.checked.Load(); k != nil && slot != nil {
		k.Observe(slot)
	}
}
