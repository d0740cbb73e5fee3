package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wal/catchup"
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

// An orphan is a retention slot beside a configuration without retain. Either the key was removed, or it is in a newer
// file than this process has. So the slot is never dropped or replaced, but only kept within config.Database.RetainLimits.

// ReadOrphan returns the retention slot of a database without retain. It returns replication.ErrNoSlot if there is none
// that keeps WAL, or if a slot of that name has another owner, who would lose events by an advance.
func ReadOrphan(ctx context.Context, db database.Settings, conn *pgx.Conn, server *replication.Server) (*replication.Slot, error) {
	slot, err := readIdleOrphan(ctx, &db.Database, conn, server)
	if err != nil {
		return nil, err
	}
	isConfigured := slices.ContainsFunc(db.Entries, func(e config.Database) bool { return e.Slot == slot.Name })
	isRecorded, err := readers.IsRecorded(ctx, conn, &db.Database, slot.Name)
	switch {
	case err != nil:
		return nil, err
	case isConfigured, isRecorded:
		return nil, replication.ErrNoSlot
	case !catchup.AdvancesSafely(server): // FreeBefore reads the slot itself on such a server
		return slot, nil
	}
	wasRead, err := slot.WasRead(ctx, conn)
	switch {
	case err != nil:
		return nil, err
	case !wasRead:
		return slot, nil
	case slot.RestartLag() <= int64(db.Database.RetainLimits().MaxBytes):
		return nil, replication.ErrNoSlot
	}
	return nil, fmt.Errorf("slot %q keeps %s of WAL, and %w", slot.Name, humanize.IBytes(uint64(slot.RestartLag())), ErrForeignOrphan)
}

// ErrForeignOrphan is in the error of ReadOrphan if a slot that may have another owner exceeds the limits.
var ErrForeignOrphan = errors.New("walferry does not advance it, because another program may have read it")

// readIdleOrphan is the part of ReadOrphan that needs only one statement.
func readIdleOrphan(ctx context.Context, db *config.Database, conn *pgx.Conn, server *replication.Server) (*replication.Slot, error) {
	if !db.MayHaveRetention() {
		return nil, replication.ErrNoSlot
	}
	slot, err := replication.ReadSlot(ctx, conn, db.RetentionName())
	if err != nil {
		return nil, err
	}
	if slot.Active || slot.Check(server.Database) != nil {
		return nil, replication.ErrNoSlot
	}
	return slot, nil
}

// orphanWatch returns a function for replication.Watch.Polled, which ends awaitOrphan. It uses the connection of the
// Watch, so that a database without a retention slot needs no other.
func (s retention) orphanWatch() func(context.Context, *pgx.Conn) {
	if s.outlet.DB.Database.RetentionSlot() != "" {
		return nil
	}
	s.of.orphanSeen = make(chan struct{}, 1)
	var checked time.Time
	return func(ctx context.Context, conn *pgx.Conn) {
		if time.Since(checked) < s.outlet.RetainEvery {
			return
		}
		checked = time.Now()
		ctx, cancel := context.WithTimeout(ctx, WatchInterval)
		defer cancel()
		if _, err := readIdleOrphan(ctx, &s.outlet.DB.Database, conn, &s.of.stream.Server); err == nil {
			select {
			case s.of.orphanSeen <- struct{}{}:
			default:
			}
		}
	}
}

// awaitOrphan waits until there is an orphan to look after. It returns false if ctx ends first.
func (s retention) awaitOrphan(ctx context.Context) bool {
	if s.outlet.Monitor.Record().Retention != nil {
		return true
	}
	select {
	case <-s.of.orphanSeen:
		return true
	case <-ctx.Done():
		return false
	}
}

// advanceOrphan keeps an orphan within its limits. It returns replication.ErrNoSlot if there is none.
func (s retention) advanceOrphan(ctx context.Context, conn *pgx.Conn, status *monitor.RetentionStatus) error {
	slot, err := ReadOrphan(ctx, s.outlet.DB.Settings, conn, &s.of.stream.Server)
	if errors.Is(err, ErrForeignOrphan) {
		return fmt.Errorf("%w: `walferry doctor` says how to remove it", err)
	}
	if err != nil {
		return err
	}
	if err = s.advance(ctx, conn, slot, status); IsLost(err) {
		return fmt.Errorf("slot %q cannot be advanced, because its oldest WAL is removed, and it keeps all later WAL: "+
			"SELECT pg_catalog.pg_drop_replication_slot('%[1]s')", slot.Name)
	}
	return err
}

// needsNewSlot reports whether the leader creates the retention slot after this error. It creates a missing one only after a promotion, which
// drops a pending copy, or after its own drop. At other times a person has dropped it, as pg_upgrade requires.
func (s retention) needsNewSlot(err error) bool {
	explained := s.promoted.Load() || s.replacing.Load()
	return IsLost(err) || (explained && errors.Is(err, replication.ErrNoSlot))
}

// errPromoted is the cause of a slot that restore creates.
var errPromoted = errors.New("the new primary has no retention slot")

// restoreTimeout limits how long events wait for the connections of restore, which a full proxy may queue.
const restoreTimeout = 5 * time.Second

// restore creates the retention slot if a promotion has dropped its pending copy. Call it before the checkpoint is
// replaced: only that checkpoint shows the next leader that no person has dropped the slot.
//
// So the first failure ends the session, as its connections may be lost. A lasting one must not stop the events, and is left to run.
func (s retention) restore(ctx context.Context) error {
	name := s.outlet.DB.Database.RetentionSlot()
	if name == "" {
		return nil
	}
	hasTried := s.promoted.Swap(true)
	limited, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	err := s.outlet.DB.PG.With(limited, func(conn *pgx.Conn) error {
		if _, err := replication.ReadSlot(limited, conn, name); !errors.Is(err, replication.ErrNoSlot) {
			return err
		}
		return s.replace(limited, conn, errPromoted)
	})
	timedOut := limited.Err() != nil || errors.Is(err, context.DeadlineExceeded)
	mayLast := hasTried || timedOut || errors.Is(err, ErrNoSpareSlot)
	if err == nil || mayLast {
		return ctx.Err()
	}
	return source.Restart(err)
}

// replace creates the retention slot, which is lost or missing as cause says, and logs where replays now begin.
func (s retention) replace(ctx context.Context, conn *pgx.Conn, cause error) error {
	db := s.outlet.DB
	dropped, err := createRetention(ctx, db, conn, s.of.stream.Server, IsLost(cause))
	if dropped {
		s.replacing.Store(true)
	}
	if err != nil {
		return fmt.Errorf("%w, and a new one could not be created yet: %w", cause, err)
	}
	// The copy may have outlasted ctx, and nothing else would log it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTimeout)
	defer cancel()
	slot, err := replication.ReadSlot(ctx, conn, db.Database.RetentionSlot())
	if err != nil {
		return err
	}
	did := "created the retention slot, which the new primary did not have"
	if s.replacing.Load() {
		did = "replaced the retention slot, which was lost"
	}
	db.Log.Warn().Str("retention_slot", slot.Name).AnErr("reason", cause).Stringer("replays_from", slot.ConfirmedFlush).
		Msg(did + "; earlier events can be replayed only from the table")
	return nil
}
