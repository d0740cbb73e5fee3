package wal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/replication"
)

// MoreSlots is the advice for a server without room for another slot.
const MoreSlots = "Drop a slot that nobody needs, or raise max_replication_slots and restart Postgres"

// ErrNoSpareSlot reports that the server has no room for the retention slot.
var ErrNoSpareSlot = errors.New("there is no spare slot")

// EnsureRetention creates the slot that keeps WAL for replays, if it is missing or lost.
func EnsureRetention(ctx context.Context, db database.DB, conn *pgx.Conn, server replication.Server, did func(string)) (created bool, err error) {
	name := db.Database.RetentionSlot()
	_, err = readRetention(ctx, conn, name, server.Database)
	lost := IsLost(err)
	if !lost && !errors.Is(err, replication.ErrNoSlot) {
		return false, err
	}
	dropped, err := createRetention(ctx, db, conn, server, lost)
	if dropped {
		did("dropped slot " + name + ", which was lost")
	}
	if err != nil {
		return false, err
	}
	did("created slot " + name)
	return true, nil
}

// createTimeout limits the drop and the copy, which a stop does not interrupt.
const createTimeout = 10 * time.Second

// createRetention creates the retention slot, and first drops it if it is lost. It copies the slot of the events, which is never after the
// checkpoint. A new slot would begin at the end of WAL, and a checkpoint that is saved now could not be replayed.
//
// To another process, a missing slot looks as if a person had dropped it. So the drop comes as late as possible.
func createRetention(ctx context.Context, db database.DB, conn *pgx.Conn, server replication.Server, lost bool) (dropped bool, _ error) {
	name := db.Database.RetentionSlot()
	cfg, err := db.PG.Target(ctx)
	if err != nil {
		return false, err
	}
	creator, err := replication.NewSlotCreator(ctx, cfg, server)
	if err != nil {
		return false, err
	}
	defer creator.Close(ctx)
	creator.WithoutFailover = db.Database.SlotWithoutFailover
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), createTimeout)
	defer cancel()
	if lost {
		if err := DropSlot(ctx, conn, name); err != nil {
			return false, fmt.Errorf("drop slot %q, which is lost: %w", name, err)
		}
	}
	err = creator.Copy(ctx, db.Database.Slot, name)
	if noRoom(err) {
		err = fmt.Errorf("%w for %s. %s", ErrNoSpareSlot, name, MoreSlots)
	}
	return lost, err
}

// replacements has the times at which a session has last replaced a lost retention slot.
type replacements struct{ previous, last time.Time }

func (r *replacements) add(now time.Time) {
	r.previous = r.last
	r.last = now
}

// check returns an error while two are less than an hour old. Otherwise no alert would report a slot that never lasts.
func (r *replacements) check(now time.Time) error {
	if now.Sub(r.previous) >= time.Hour {
		return nil
	}
	return errors.New("the retention slot was lost and replaced more than once in the last hour: " +
		"lower retain.max_bytes or raise max_slot_wal_keep_size, and let only Postgres delete files from pg_wal")
}
