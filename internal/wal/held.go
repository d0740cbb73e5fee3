package wal

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// hasPassed reports whether the reader of a slot has delivered everything before lsn. Under the
// wildcard in synchronous_standby_names, the confirmation may come much later, so the
// checkpoint takes its place in slot.
func hasPassed(ctx context.Context, db database.DB, conn *pgx.Conn, slot *replication.Slot, lsn event.LSN) (bool, error) {
	isConfirmed := replication.Reached(slot.ConfirmedFlush, lsn)
	if isConfirmed || slot.Standbys != replication.Wildcard || db.Store == nil {
		return isConfirmed, nil
	}
	c, err := db.ReadCheckpoint(ctx)
	if err != nil || c == nil {
		return false, err
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return false, err
	}
	now, err := replication.ReadSlot(ctx, conn, slot.Name)
	if err != nil {
		return false, err
	}
	sameHistory := c.SystemID == server.SystemID && c.Timeline == server.Timeline
	if sameHistory && c.Pos <= now.SnapshotLSN {
		slot.Accept(c.Pos)
	}
	return replication.Reached(slot.Position(), lsn), nil
}
