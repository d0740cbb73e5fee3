package status

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// Guard is what the guard says of a slot.
type Guard struct {
	Progress   *guard.Progress    `json:"progress,omitempty"`
	Room       *guard.Room        `json:"room,omitempty"`
	HeldBackBy *guard.Transaction `json:"held_back_by,omitempty"`
}

// Alarming reports whether events are stalled, or the slot will soon be lost.
func (g Guard) Alarming() bool { return g.Progress.Is(guard.Stalled) || g.Room.Critical() }

// Judge returns what a running bridge, which may be nil, has seen of its slot. What that does not know, it finds out itself.
func Judge(ctx context.Context, o database.DB, conn *pgx.Conn, slot *replication.Slot, running *bridge.Status) (g Guard, err error) {
	if running != nil && running.Slot == slot.Name {
		g = Guard{running.Progress, running.Room, running.HeldBackBy}
	}
	if slot.Active && (g.Progress == nil || g.Progress.Is(guard.Unknown)) {
		g.Progress = new(o.Source().Target().Observe(ctx, conn, slot))
	}
	if g.Progress == nil {
		if g.Progress = new(o.Source().Target().Unread(ctx, conn, slot)); g.Progress.Is(guard.Stalled) && pauseOf(ctx, o, nil) != nil {
			g.Progress = &guard.Progress{Verdict: guard.Paused}
		}
	}
	watched := g
	if g.Room = guard.RoomOf(slot); g.Room != nil && watched.Room != nil && watched.Room.Left > 0 {
		g.Room.Seconds = watched.Room.Seconds * float64(g.Room.Left) / float64(watched.Room.Left)
	}
	if g.HeldBackBy, err = guard.HeldBackBy(ctx, conn, slot); g.HeldBackBy != nil && watched.HeldBackBy != nil && watched.HeldBackBy.XID == g.HeldBackBy.XID {
		g.HeldBackBy.Seconds = max(g.HeldBackBy.Seconds, watched.HeldBackBy.Seconds)
	}
	return g, err
}

// judgeAll sets Guard in each report with a usable slot. It judges all at once, because each may take seconds.
func judgeAll(ctx context.Context, cfg *config.Config, reports []Report) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, db := range cfg.Databases {
		r, o := &reports[i], wiring.Open(wiring.New(cfg, db, zerolog.Nop()))
		if r.Slot == nil || r.SlotUnusable() {
			continue
		}
		wg.Go(func() {
			err := o.WithSQL(ctx, func(conn *pgx.Conn) error {
				slot, err := replication.ReadSlot(ctx, conn, db.Slot)
				if err == nil {
					r.Guard, err = Judge(ctx, o, conn, slot, r.Bridge)
				}
				if err == nil && r.Bridge == nil && !slot.Active {
					r.judgeStopped(ctx, o, conn)
				}
				return err
			})
			if err != nil {
				r.Errors = append(r.Errors, err.Error())
			}
		})
	}
}

// judgeStopped names the gap or the pause that the next bridge would find. Without an answer in time, Progress stays.
func (r *Report) judgeStopped(ctx context.Context, o database.DB, conn *pgx.Conn) {
	if r.Pause != nil {
		r.Progress = &guard.Progress{Verdict: guard.Paused}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	err := o.Resolve(ctx, conn)
	if err == nil {
		_, _, err = o.Source().Verify(ctx, conn)
	}
	if e, ok := errors.AsType[*bridge.Error](bridge.Explain(r.Database, err)); ok && e.Class == bridge.Gap {
		r.Progress = &guard.Progress{Verdict: guard.Stalled, Side: guard.Bridge, Reason: "there is a gap: " + err.Error(), Cure: e.Hint}
	}
}

// judgeLoss names a slot that is lost or dropped, unless the running bridge has halted for that. readErr is that of reading the slot.
func (r *Report) judgeLoss(ctx context.Context, o database.DB, readErr error) {
	switch {
	case r.Bridge != nil && (r.Bridge.State == bridge.SlotLost || r.Bridge.State == bridge.InGap):
	case r.Slot != nil && r.SlotUnusable():
		r.Progress = new(guard.Lost(true))
	case errors.Is(readErr, replication.ErrNoSlot):
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if c, _ := o.ReadCheckpoint(ctx); c != nil { // or else there may never have been a slot
			r.Progress = new(guard.Lost(false))
		}
	}
}
