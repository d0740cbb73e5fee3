// Package commands holds code shared by the commands that work outside a running bridge. Each command has its own subpackage.
package commands

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// ErrNotSaved is in the error for a name that no checkpoint has.
var ErrNotSaved = errors.New("no such checkpoint")

// SavedCheckpoint returns the checkpoint that was saved under name. values holds the contents of the checkpoint topic by record key, and
// key is the record key of the database's current checkpoint.
func SavedCheckpoint(values map[string][]byte, key, name string) (*checkpoint.Checkpoint, error) {
	value := values[checkpoint.SavedKey(key, name)]
	if value == nil {
		return nil, &hint.Error{Err: ErrNotSaved, Reason: fmt.Sprintf("no checkpoint is saved as %q", name), Hint: "`walferry checkpoint list` shows those that are"}
	}
	return checkpoint.Parse(value)
}

// Selective ends the ID of a replay of selected events. One of its records is no sign that the events before it were published.
const Selective = "_selected"

// ReplayRuns reports whether the replay with an ID has its temporary slot on the server of conn.
func ReplayRuns(ctx context.Context, conn *pgx.Conn, id string) (bool, error) {
	_, err := replication.ReadSlot(ctx, conn, state.ReplaySlotPrefix+id)
	if errors.Is(err, replication.ErrNoSlot) {
		return false, nil
	}
	return err == nil, err
}

// Steps runs steps, one after another, until one fails.
func Steps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

const (
	lockEvery = 100 * time.Millisecond
	lockFor   = 5 * time.Second
)

// ErrLocked is in the error of Lock if another process keeps the lock.
var ErrLocked = errors.New("the lock is taken")

// Lock takes an advisory lock so that only one recovery, repair or replay with a pause at a time publishes for the slot.
// Postgres releases the lock when the connection ends. That takes a moment if the holder was killed, so Lock retries briefly.
func Lock(ctx context.Context, conn *pgx.Conn, slot string) error {
	return lock(ctx, conn, "pg_try_advisory_lock", slot)
}

// LockApart is Lock on a new connection, which the caller closes and uses for nothing else. A pooler keeps a lock only for a transaction, so with
// polling one stays open.
func LockApart(ctx context.Context, db database.DB) (*pgx.Conn, error) {
	conn, err := db.PG.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if !db.Pooled {
		return conn, Lock(ctx, conn, db.Database.Slot)
	}
	if _, err := conn.Exec(ctx, "begin isolation level read committed; "+searchpath.Fixed+pg.LocalSettings(nil)); err != nil {
		return conn, err
	}
	return conn, lock(ctx, conn, "pg_try_advisory_xact_lock", db.Database.StateName())
}

func lock(ctx context.Context, conn *pgx.Conn, function, slot string) error {
	pg.ForbidReuse(conn)
	for began := time.Now(); ; {
		var mine bool
		err := conn.QueryRow(ctx, `/* walferry:lock */ select `+function+`(hashtextextended('walferry recover ' || $1, 0))`, slot).Scan(&mine)
		switch {
		case err != nil:
			return fmt.Errorf("lock slot %q against other recoveries and repairs: %w", slot, err)
		case mine:
			return nil
		case time.Since(began) > lockFor:
			return &hint.Error{
				Reason: fmt.Sprintf("another walferry recovers slot %q, or repairs its topics, or replays with --pause", slot),
				Hint:   "wait for it, or end it: SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'advisory'",
				Err:    ErrLocked,
			}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(lockEvery):
		}
	}
}

// SetBack returns the lowest LSN of the known checkpoints that were written after c on its timeline, but are before it in the WAL, or 0.
// A restore from a copy of the server's files keeps the timeline, and leaves only this trace.
func SetBack(c *checkpoint.Checkpoint, known []checkpoint.Checkpoint) event.LSN {
	lowest := c.Pos
	for _, other := range known {
		sameTimeline := other.SystemID == c.SystemID && other.Timeline == c.Timeline
		if sameTimeline && other.Time.After(c.Time) {
			lowest = min(lowest, other.Pos)
		}
	}
	if lowest == c.Pos {
		return 0
	}
	return lowest
}
