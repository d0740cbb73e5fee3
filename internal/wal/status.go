package wal

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Status implements source.Source.
func (s Slot) Status(ctx context.Context, running *monitor.Status) (status source.Status, err error) {
	look := &status.Look
	err = s.db.PG.With(ctx, func(conn *pgx.Conn) error {
		slot, err := ReadOwnSlot(ctx, conn, s.Config.Slot)
		if err != nil {
			look.Dropped = errors.Is(err, replication.ErrNoSlot) && s.hadSlot(ctx)
			return err
		}
		s.Target().AcceptCheckpoint(ctx, slot)
		status.Slot = statusOf(slot)
		look.Invalidated = status.Slot.Lost()
		look.Holder = status.Slot.Holder
		look.WAL = slot.ConfirmedLag()
		look.Waits = look.WAL > 0
		if look.Invalidated {
			return nil
		}
		untold := running == nil || running.Progress == nil
		holderUnjudged := !untold && slot.Active && running.Progress.Blank()
		if untold || holderUnjudged {
			s.Target().Observe(ctx, conn, slot, look)
		}
		return addRisks(ctx, conn, slot, running, &status)
	})
	return status, err
}

// ReadOwnSlot reads a slot, which may be lost. It fails if the slot is not one that walferry makes for this database.
func ReadOwnSlot(ctx context.Context, conn *pgx.Conn, name string) (*replication.Slot, error) {
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	var database string
	if err := conn.QueryRow(ctx, "/* walferry:database */ select current_database()").Scan(&database); err != nil {
		return nil, err
	}
	if foreign := slot.Check(database); match.Of[*hint.Error](foreign) {
		return nil, foreign
	}
	return slot, nil
}

func statusOf(s *replication.Slot) *source.SlotStatus {
	status := &source.SlotStatus{
		Name: s.Name, Active: s.Active, WALStatus: s.WALStatus, InvalidationReason: s.InvalidationReason,
		RestartLSN: s.RestartLSN.String(), ConfirmedFlushLSN: s.ConfirmedFlush.String(),
		RestartLagBytes: s.RestartLag(), ConfirmedLagBytes: s.ConfirmedLag(), SafeWALSizeBytes: s.SafeWALSize,
	}
	if s.Active {
		status.Holder = s.Holder
	}
	return status
}

// hadSlot reports whether a checkpoint shows that the slot has existed.
func (s Slot) hadSlot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, _ := s.db.ReadCheckpoint(ctx) // without an answer, only the missing slot is reported
	return c != nil
}

// addRisks adds the room of a slot, and the transaction that holds it back. Only a running bridge, which may be nil, knows their trends.
func addRisks(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, running *monitor.Status, status *source.Status) (err error) {
	watched := cmp.Or(running, &monitor.Status{})
	room := guard.RoomOf(slot)
	if room != nil && watched.Room != nil && watched.Room.Left > 0 {
		room.Seconds = watched.Room.Seconds * float64(room.Left) / float64(watched.Room.Left)
	}
	oldest, err := guard.HeldBackBy(ctx, conn, slot)
	if oldest != nil && watched.HeldBackBy != nil && watched.HeldBackBy.XID == oldest.XID {
		oldest.Seconds = max(oldest.Seconds, watched.HeldBackBy.Seconds)
	}
	status.Room = room
	status.HeldBackBy = oldest
	return err
}
