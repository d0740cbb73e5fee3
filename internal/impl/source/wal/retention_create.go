package wal

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/replication"
)

// MoreSlots is the advice for a server without room for another slot.
const MoreSlots = "Drop a slot that nobody needs, or raise max_replication_slots and restart Postgres"

// ErrNoSpareSlot reports that the server has no room for the retention slot.
var ErrNoSpareSlot = errors.New("there is no spare slot")

// EnsureRetention creates the slot that keeps WAL for replays, if it is missing or lost. It copies the slot of the events, which is never after the
// checkpoint. A new slot would begin at the end of WAL, and a checkpoint that is saved now could not be replayed.
func EnsureRetention(ctx context.Context, db database.DB, conn *pgx.Conn, server replication.Server, did func(string)) (created bool, err error) {
	name := db.Database.RetentionSlot()
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err == nil {
		err = slot.Check(server.Database)
	}
	switch _, lost := errors.AsType[*replication.SlotLostError](err); {
	case lost:
		if err := DropSlot(ctx, conn, name); err != nil {
			return false, fmt.Errorf("drop slot %q, which is lost: %w", name, err)
		}
		did("dropped slot " + name + ", which was lost")
	case !errors.Is(err, replication.ErrNoSlot):
		return false, err
	}
	cfg, err := db.ConnConfig()
	if err != nil {
		return false, err
	}
	creator, err := replication.NewSlotCreator(ctx, cfg, server)
	if err != nil {
		return false, err
	}
	defer creator.Close(ctx)
	creator.WithoutFailover = db.Database.SlotWithoutFailover
	err = creator.Copy(ctx, db.Database.Slot, name)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "53400" { // configuration_limit_exceeded
		return false, fmt.Errorf("%w for %s. %s", ErrNoSpareSlot, name, MoreSlots)
	}
	if err == nil {
		did("created slot " + name)
	}
	return err == nil, err
}

// readOrCreate reads the retention slot. It creates a missing one only after a promotion, which drops a pending copy.
// At other times a person has dropped it, as pg_upgrade requires.
func (s retention) readOrCreate(ctx context.Context, conn *pgx.Conn) (*replication.Slot, error) {
	db := s.outlet.DB
	name := db.Database.RetentionSlot()
	slot, err := replication.ReadSlot(ctx, conn, name)
	if errors.Is(err, replication.ErrNoSlot) && s.promoted.Load() {
		if _, err := EnsureRetention(ctx, db, conn, s.of.stream.Server, func(string) {}); err != nil {
			return nil, err
		}
		if slot, err = replication.ReadSlot(ctx, conn, name); err == nil {
			db.Log.Warn().Str("retention_slot", name).Stringer("replays_from", slot.ConfirmedFlush).
				Msg("created the retention slot, which the new primary did not have; earlier events can be replayed only from the table")
		}
	}
	if err == nil {
		s.promoted.Store(false)
	}
	return slot, err
}
