package wal

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// awaitAdvance waits until the retention slot is due again: after Options.RetainEvery, or as soon as the WAL has left a step. It returns the
// step for the next call. So sizeLimit is applied whenever it moves, and its steps need no further disk space.
func (r *Runner) awaitAdvance(ctx context.Context, step event.LSN) event.LSN {
	ctx, cancel := context.WithTimeout(ctx, r.outlet.RetainEvery)
	defer cancel()
	for ctx.Err() == nil && r.watchedStep() <= step {
		wait.Tick(ctx, time.Second)
	}
	return r.watchedStep()
}

// watchedStep returns the step of the end of WAL that the Watcher has seen last.
func (r *Runner) watchedStep() event.LSN {
	end := cmp.Or(r.outlet.Monitor.Watcher.Report(), &flow.Report{}).ServerLSN
	return stepOf(r.outlet.DB.Database.RetainLimits(), end)
}

// Maintain implements downstream.Runner. It applies retain.max_bytes while no session streams, until ctx ends. Otherwise a pause,
// a halt or an outage would add its backlog to the WAL that is kept for replays.
//
// It leaves a lost slot to the next session, because no instance leads now. The slot of the events stands still, so its copy begins no later then.
// It also leaves an orphan alone: that adds a fixed amount to the backlog, and the next leader may have larger limits.
func (r *Runner) Maintain(ctx context.Context) error {
	if r.outlet.DB.Database.RetentionSlot() == "" || r.outlet.DB.Database.Retain.MaxBytes == 0 {
		return nil
	}
	for step := r.awaitAdvance(ctx, r.watchedStep()); ctx.Err() == nil; step = r.awaitAdvance(ctx, step) {
		if state := r.outlet.Monitor.Record().State; state == monitor.Streaming || state == monitor.Draining || state == monitor.OnStandby {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, advanceTimeout)
		if err := r.outlet.DB.PG.With(limited, func(conn *pgx.Conn) error { return r.advanceToSize(limited, conn) }); err != nil {
			r.outlet.DB.Log.Debug().Err(err).Msg("the retention slot could not be advanced")
		}
		cancel()
	}
	return nil
}

// advanceToSize advances the retention slot as far as retain.max_bytes requires, but not past the slot of the events.
func (r *Runner) advanceToSize(ctx context.Context, conn *pgx.Conn) error {
	events, err := replication.ReadSlot(ctx, conn, r.outlet.DB.Database.Slot)
	if err != nil {
		return err
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, conn, r.outlet.DB.Database.RetentionSlot())
	if err != nil {
		return err
	}
	to := min(sizeLimit(r.outlet.DB.Database.Retain, slot.ServerLSN), events.ConfirmedFlush)
	if err := cmp.Or(events.Check(server.Database), slot.Check(server.Database)); err != nil || !freesWAL(slot, events, to) {
		return err
	}
	return FreeBefore(ctx, conn, &server, slot, r.outlet.DB.Database.Publication, to)
}
