package wal

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Status implements source.Source.
func (s Slot) Status(ctx context.Context, running *monitor.Status, paused bool) (status source.Status, err error) {
	told := running != nil && (running.State == monitor.SlotLost || running.State == monitor.InGap) // its own status names the loss
	err = s.db.WithSQL(ctx, func(conn *pgx.Conn) error {
		slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
		if errors.Is(err, replication.ErrNoSlot) && !told && s.hadSlot(ctx) {
			status.Progress = new(guard.Lost(false))
		}
		if err != nil {
			return err
		}
		status.Slot, status.Free = statusOf(slot), !slot.Active
		if status.Slot.Lost() {
			if !told {
				status.Progress = new(guard.Lost(true))
			}
			return nil
		}
		if status.Assessment, err = s.Assess(ctx, conn, slot, running); err != nil || running != nil || slot.Active {
			return err
		}
		if paused {
			status.Progress = &guard.Judgement{Verdict: guard.Paused}
		}
		status.Obstacle = s.obstacle(ctx, conn)
		return nil
	})
	return status, err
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

// obstacle returns the error of Verify for the tables that the next bridge would have, if the servers answer soon.
func (s Slot) obstacle(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	db := s.db
	if err := db.Resolve(ctx, conn); err != nil {
		return err
	}
	_, _, err := New(db, s.Config.Slot).Verify(ctx, conn)
	return err
}

// Assess returns what a running bridge, which may be nil, has seen of its slot. What that does not know, it finds out itself.
func (s Slot) Assess(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, running *monitor.Status) (g guard.Assessment, err error) {
	if running != nil && running.Slot == slot.Name {
		g = guard.Assessment{Progress: running.Progress, Room: running.Room, HeldBackBy: running.HeldBackBy}
	}
	if slot.Active && g.Progress.Blank() {
		g.Progress = new(s.Target().Observe(ctx, conn, slot))
	}
	if g.Progress == nil {
		g.Progress = new(s.Target().Unread(ctx, conn, slot))
		if g.Progress.Is(guard.Stalled) && s.db.PeekPause(ctx) != nil {
			g.Progress = &guard.Judgement{Verdict: guard.Paused}
		}
	}
	watched := g
	g.Room = guard.RoomOf(slot)
	if g.Room != nil && watched.Room != nil && watched.Room.Left > 0 {
		g.Room.Seconds = watched.Room.Seconds * float64(g.Room.Left) / float64(watched.Room.Left)
	}
	g.HeldBackBy, err = guard.HeldBackBy(ctx, conn, slot)
	if g.HeldBackBy != nil && watched.HeldBackBy != nil && watched.HeldBackBy.XID == g.HeldBackBy.XID {
		g.HeldBackBy.Seconds = max(g.HeldBackBy.Seconds, watched.HeldBackBy.Seconds)
	}
	return g, err
}
