package wiring

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/source/poll"
)

// Guarded returns what the guard needs to watch the database's slot, or its polled tables.
func Guarded(o Options) guard.Target {
	if !o.Database.Polls() {
		return guard.Target{
			Slot: o.Database.Slot, Retention: o.Database.RetentionSlot(), Publication: o.Database.Publication,
			Connect: o.ConnectSQL, Checkpoint: o.ReadCheckpoint, Patience: guard.Patience(o.Checkpoint.Interval),
		}
	}
	db := Polling(o)
	return guard.Target{
		Connect: db.Connect, Patience: guard.Patience(max(db.Interval, db.Lease) + o.Checkpoint.Interval),
		Rows: func(ctx context.Context, conn *pgx.Conn) (*guard.Rows, error) {
			r, waits, err := db.Backlog(ctx, conn)
			if !r.Held {
				r.Holder = ""
			}
			if errors.Is(err, poll.ErrLocked) {
				return &guard.Rows{Wait: true, Writes: r.Writes, Holder: r.Holder, Locked: err.Error()}, nil
			}
			return &guard.Rows{Wait: waits, Writes: r.Writes, Holder: r.Holder}, err
		},
	}
}
