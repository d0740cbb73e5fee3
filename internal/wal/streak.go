package wal

import (
	"context"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// coverage follows which rows of the published tables a session gets, and keeps the record of that.
type coverage struct {
	DB         *database.DB
	fail       func(error)  // ends the session
	skipsAdded bool         // see replication.Server.SkipsAddedTables
	schemas    *schemaWatch // nil unless a renamed schema would keep its name in the stream

	publication atomic.Pointer[replication.Publication] // with the tables that match patterns now
	streak      atomic.Pointer[delivery.Streak]         // nil without checkpoints
	totals      atomic.Pointer[audit.Stream]            // nil if the audit is off
	resumed     atomic.Bool                             // the stored state was read, and is up to date with the publication of the stream
	staleUntil  atomic.Uint64                           // if not 0, reconnect once all transaction IDs below it are published; see replaceStaleWalsender
}

// resumeStreak continues the record of what was streamed. If a gap was accepted, the record has one too. last is the result of lastCheckpoint.
// foreign says that it is of another copy of the server.
func (c *coverage) resumeStreak(ctx context.Context, values state.Values, last *checkpoint.Checkpoint, found checkpoint.ServerState, foreign bool) (*delivery.Streak, error) {
	streak := delivery.Resume(*c.DB, values, found)
	switch {
	case last == nil || foreign:
		streak.Forget(0)
	case hasGap(last, found):
		streak.Break()
	default:
		c.countNewTables(c.publication.Load())
	}
	c.resumeParts(ctx, streak)
	c.streak.Store(streak)
	return streak, c.followTables(ctx, true)
}

func hasGap(last *checkpoint.Checkpoint, found checkpoint.ServerState) bool {
	_, err := last.Resume(found)
	return err != nil
}

// resumeParts notes what has happened to the tables and their partitions since the last session.
func (c *coverage) resumeParts(ctx context.Context, streak *delivery.Streak) {
	if len(c.publication.Load().Names) == 0 {
		return
	}
	err := c.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		c.lookAtParts(ctx, conn, streak)
		return streak.Renewed(ctx, conn)
	})
	if err != nil {
		c.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
}

// watchParts notes what happens to them during the session. It asks for a new session if the walsender may ignore a partition.
func (c *coverage) watchParts(ctx context.Context, conn *pgx.Conn) {
	streak := c.streak.Load()
	if streak == nil {
		return
	}
	c.totals.Load().EndDropped()
	c.lookAtParts(ctx, conn, streak)
	if until := streak.StaleUntil(); until > c.staleUntil.Load() {
		c.staleUntil.Store(until)
	}
}

// lookAtParts warns of rows that the slot may not have sent. An error costs no safety: the next call, or a command, sees the same difference.
func (c *coverage) lookAtParts(ctx context.Context, conn *pgx.Conn, streak *delivery.Streak) {
	ctx, cancel := context.WithTimeout(ctx, WatchInterval)
	defer cancel()
	added, err := streak.Look(ctx, conn)
	if err != nil {
		c.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
	for _, name := range added {
		c.DB.Log.Warn().Str("table", name).Str("hint", delivery.HowToSettle).Msg("the table " + delivery.WhyAdded)
	}
}

// followTables makes the record follow the tables that are published now. fresh says that the session begins.
func (c *coverage) followTables(ctx context.Context, fresh bool) error {
	streak := c.streak.Load()
	if streak == nil {
		return nil
	}
	c.totals.Load().Follow(c.publication.Load(), nil)
	c.staleUntil.Store(streak.Distrust(c.staleUntil.Load(), fresh))
	return streak.Follow(ctx, *c.DB, c.publication.Load())
}

// doubtSince withdraws the proof of delivery for all that was committed from an LSN on, because the brokers have lost some of it.
func (c *coverage) doubtSince(ctx context.Context, lsn event.LSN) error {
	streak := c.streak.Load()
	if streak == nil {
		return nil
	}
	values, _ := c.DB.Store.Read(ctx) // without the index, all proof is withdrawn
	streak.Forget(delivery.EndedBefore(checkpoint.Index(values, c.DB.CheckpointKey()), lsn))
	return c.followTables(ctx, false)
}
