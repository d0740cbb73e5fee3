package wal

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Look is what one decision knows about a slot, its checkpoint and the end of the WAL.
//
// A bridge moves on while they are read. Slot <= checkpoint <= end of WAL holds only in this
// order: TakeLook, ReadCheckpoint, ReadEnd. A caller stops as soon as it has its answer, so that
// a lost slot is reported without a wait for the store.
//
// Never keep a Look across a wait: reading again is a part of each proof.
// A session reads for itself, because it holds the slot.
type Look struct {
	// Slot is nil if there is none.
	Slot *replication.Slot
	// Unusable is why the slot cannot be streamed, or nil: see replication.Slot.Check.
	// Without a slot, it wraps replication.ErrNoSlot.
	Unusable error

	// ReadCheckpoint sets these. Checkpoint is nil if there is none.
	Checkpoint *checkpoint.Checkpoint
	Values     state.Values

	// WasActive says that a reading of the slot has found it in use.
	WasActive bool

	conn   *pgx.Conn
	server replication.Server
	name   string
}

// TakeLook reads the slot with that name. server is the one that conn has reached.
func TakeLook(ctx context.Context, conn *pgx.Conn, server replication.Server, name string) (*Look, error) {
	l := &Look{conn: conn, server: server, name: name}
	slot, err := replication.ReadSlot(ctx, conn, name)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		l.Unusable = err
	case err != nil:
		return nil, err
	default:
		l.Slot = slot
		l.Unusable = slot.Check(server.Database)
		l.WasActive = slot.Active
	}
	return l, nil
}

// Lost says why Postgres has invalidated the slot. It is nil for any other state.
func (l *Look) Lost() *replication.SlotLostError {
	lost, _ := errors.AsType[*replication.SlotLostError](l.Unusable)
	return lost
}

// Unsuitable returns Unusable if no repair helps: the slot is not of walferry's kind, or not of this database.
func (l *Look) Unsuitable() error {
	if l.Slot == nil || l.Lost() != nil {
		return nil
	}
	return l.Unusable
}

// ReadCheckpoint reads the stored values of db. Without a store, it fails with state.ErrNone.
func (l *Look) ReadCheckpoint(ctx context.Context, db database.DB) (err error) {
	l.Checkpoint, l.Values, err = db.ReadCheckpoints(ctx)
	return err
}

// ReadEnd reads the end of the WAL, and returns all that a checkpoint is compared with.
// It fails if a slot that could be streamed has been dropped or lost meanwhile.
func (l *Look) ReadEnd(ctx context.Context, timelines replication.Timelines, p *replication.Publication) (found checkpoint.ServerState, err error) {
	found = checkpoint.ServerState{Slot: l.name, SystemID: l.server.SystemID, Timelines: timelines, Membership: p.Membership}
	if l.Slot != nil {
		found.Start = l.Slot.ConfirmedFlush
	}
	if l.Slot == nil || l.Unusable != nil {
		found.WALEnd, err = replication.ReadWALEnd(ctx, l.conn)
		return found, err
	}
	now, err := TakeLook(ctx, l.conn, l.server, l.name)
	if err != nil {
		return found, err
	}
	if now.Unusable != nil {
		return found, now.Unusable
	}
	l.WasActive = l.WasActive || now.WasActive
	found.WALEnd = now.Slot.SnapshotLSN
	return found, nil
}
