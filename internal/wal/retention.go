package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// advanceTimeout limits one advance of the slot that retains WAL for replays. After long downtime, Postgres must read all the WAL written since.
const advanceTimeout = 10 * time.Minute

// retention is the part of a session that looks after the slot for replays.
type retention struct {
	*Runner
	of *session
}

// run periodically advances the slot that keeps WAL for replays, if there is one, until ctx ends. Errors never end the session.
func (s retention) run(ctx context.Context) error {
	var replaced replacements
	for step := s.watchedStep(); ctx.Err() == nil; step = s.awaitAdvance(ctx, step) {
		configured := s.outlet.DB.Database.RetentionSlot() != ""
		if !configured && !s.awaitOrphan(ctx) {
			return nil
		}
		status := &monitor.RetentionStatus{Slot: s.outlet.DB.Database.RetentionName()}
		checking, cancel := context.WithTimeout(ctx, advanceTimeout)
		err := s.outlet.DB.PG.With(checking, func(conn *pgx.Conn) error {
			if configured {
				return s.advanceOrReplace(checking, conn, status, &replaced)
			}
			return s.advanceOrphan(checking, conn, status)
		})
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case !configured && errors.Is(err, replication.ErrNoSlot):
			status = nil
		case err != nil:
			status.Problem = err.Error()
		}
		s.reportRetention(status)
	}
	return nil
}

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
	end := cmp.Or(r.outlet.Monitor.Watcher.Report(), &guard.Report{}).ServerLSN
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

// reportRetention stores the retention slot's status, and logs its problem unless that is unchanged.
func (s retention) reportRetention(status *monitor.RetentionStatus) {
	s.outlet.Monitor.Update(func(r *monitor.Record) {
		if status != nil && status.Problem != "" && (r.Retention == nil || r.Retention.Problem != status.Problem) {
			s.outlet.DB.Log.Warn().Str("retention_slot", status.Slot).Str("problem", status.Problem).Str("wal", humanize.IBytes(uint64(status.WAL))).
				Msg("the retention slot needs attention; publishing is not affected")
		}
		r.Retention = status
	})
}

// advanceOrReplace advances the retention slot, and replaces it if it turns out to be lost.
func (s retention) advanceOrReplace(ctx context.Context, conn *pgx.Conn, status *monitor.RetentionStatus, replaced *replacements) error {
	err := s.advanceRetention(ctx, conn, status)
	if s.needsNewSlot(err) {
		if err := s.replace(ctx, conn, err); err != nil {
			return err
		}
		if IsLost(err) {
			replaced.add(time.Now())
		}
		err = s.advanceRetention(ctx, conn, status)
	}
	if errors.Is(err, replication.ErrNoSlot) {
		return fmt.Errorf("%w: run `walferry init` to create it; until then no WAL is kept for `walferry replay`", err)
	}
	return cmp.Or(err, replaced.check(time.Now()))
}

// advanceRetention checks and advances the slot that retain has asked for.
func (s retention) advanceRetention(ctx context.Context, conn *pgx.Conn, status *monitor.RetentionStatus) error {
	slot, err := readRetention(ctx, conn, status.Slot, s.of.stream.Server.Database)
	if err != nil {
		return err
	}
	s.promoted.Store(false)
	s.replacing.Store(false)
	err = s.advance(ctx, conn, slot, status)
	return cmp.Or(err, RetentionRisk(slot, s.outlet.DB.Database.Retain, s.outlet.RetainEvery))
}

// advance advances the retention slot as far as its limits require, but never past unpublished events. It updates slot.
func (s retention) advance(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, status *monitor.RetentionStatus) error {
	events, err := replication.ReadSlot(ctx, conn, s.outlet.DB.Database.Slot)
	if err != nil {
		return err
	}
	to := s.retainFrom(time.Now(), slot.ServerLSN)
	if freesWAL(slot, events, to) || mayIdleOut(ctx, conn, slot) {
		err = FreeBefore(ctx, conn, &s.of.stream.Server, slot, s.outlet.DB.Database.Publication, to)
		if lost := LostIfRemoved(slot.Name, err); IsLost(lost) {
			return lost
		}
		if advanced, readErr := replication.ReadSlot(ctx, conn, status.Slot); readErr == nil { // for its restart_lsn
			*slot = *advanced
		}
	}
	describe(status, slot)
	status.FromTime = s.of.index.last(func(e *checkpoint.Entry) bool { return e.Pos <= slot.ConfirmedFlush }).Time
	return err
}

func describe(r *monitor.RetentionStatus, slot *replication.Slot) {
	r.From, r.WAL, r.CatalogAge = slot.ConfirmedFlush.String(), slot.RestartLag(), slot.CatalogAge
}

// retainFrom returns the LSN before which no WAL has to be kept. end is the end of WAL.
func (s retention) retainFrom(now time.Time, end event.LSN) (from event.LSN) {
	limits := s.outlet.DB.Database.RetainLimits()
	from = sizeLimit(limits, end)
	if limits.MaxAge > 0 {
		from = max(from, s.of.index.last(func(e *checkpoint.Entry) bool { return now.Sub(e.Time) >= limits.MaxAge }).Pos)
	}
	return min(from, s.of.checkpoints.confirmable())
}

// sizeLimit returns an LSN that is at least retain.max_bytes before the end of WAL, or 0. It moves only in steps: while it is inside a
// transaction, even one that has ended, each advance reads all WAL from the start of that transaction, and frees none.
func sizeLimit(limits config.Retain, end event.LSN) event.LSN {
	size := event.LSN(limits.MaxBytes)
	if step := stepOf(limits, end); step > size {
		return step - size // need not be a WAL record boundary, because nothing streams from the retention slot
	}
	return 0
}

// stepOf rounds an LSN down to a multiple of config.RetainSlack. It returns 0 without retain.max_bytes.
func stepOf(limits config.Retain, lsn event.LSN) event.LSN {
	if limits.MaxBytes == 0 {
		return 0
	}
	slack := event.LSN(max(config.RetainSlack(limits), 1))
	return lsn - lsn%slack
}

// RetainEvery is the default of downstream.Options.RetainEvery.
const RetainEvery = time.Minute

// RetentionRisk returns an error if server settings may invalidate the slot that retains WAL for replays. every is the time between its advances.
func RetentionRisk(slot *replication.Slot, limits config.Retain, every time.Duration) error {
	// The slot also keeps what is written between two advances, and the WAL back to its restart point.
	peak := int64(limits.MaxBytes) + config.RetainSlack(limits) + slot.RestartLag() - slot.ConfirmedLag()
	switch {
	case slot.KeepLimit >= 0 && limits.MaxBytes == 0:
		return fmt.Errorf("max_slot_wal_keep_size is %s: slot %q is lost if retain.max_age needs more WAL; set retain.max_bytes to less than that", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name)
	case slot.KeepLimit >= 0 && int64(limits.MaxBytes) >= slot.KeepLimit:
		return fmt.Errorf("max_slot_wal_keep_size is %s, and retain.max_bytes is not less: slot %q is lost if it needs as much WAL; set retain.max_bytes to less than that", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name)
	case slot.KeepLimit >= 0 && peak >= slot.KeepLimit:
		return fmt.Errorf("max_slot_wal_keep_size is %s, and slot %q may need %s, which is retain.max_bytes and the WAL between two advances: "+
			"it is lost then; lower retain.max_bytes", humanize.IBytes(uint64(slot.KeepLimit)), slot.Name, humanize.IBytes(uint64(peak)))
	case slot.IdleLimit > 0 && slot.IdleLimit < 3*every:
		return fmt.Errorf("idle_replication_slot_timeout is %s: slot %q may be lost, because walferry uses it only every %s; set the timeout to %s or more", slot.IdleLimit, slot.Name, every, 3*every)
	}
	return nil
}
