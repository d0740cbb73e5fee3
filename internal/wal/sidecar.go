package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// A file without a store has its checkpoint in database.DB.Sidecar. That only shows a gap, and
// limits a repair. A session skips nothing by it, because it does not name its slot.

// checkSidecar looks for a gap before the slot is taken. So an instance never holds a slot that it
// will not continue, which followLeader relies on.
func (r *Runner) checkSidecar(ctx context.Context, conn *pgx.Conn) error {
	db := &r.outlet.DB
	if db.Sidecar == "" {
		return nil
	}
	slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		return err
	}
	if slot != nil && r.outlet.AcceptsGap {
		return nil
	}
	return db.CheckSidecar(ctx, conn, slot)
}

// followLeader removes the checkpoint once another walferry has confirmed more. That instance has
// another disk, or is an earlier version, so the checkpoint would look like a gap at a takeover.
// It returns when the checkpoint is gone, the slot is free, or ctx ends.
func (r *Runner) followLeader(ctx context.Context, conn *pgx.Conn) error {
	db := &r.outlet.DB
	var holder string
	var isWalferry bool
	for ; ctx.Err() == nil; wait.For(ctx, 250*time.Millisecond) {
		slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
		if err != nil {
			return err
		}
		if slot.Active && slot.ActivePID != holder {
			holder = slot.ActivePID
			if isWalferry, err = streamsForWalferry(ctx, conn, holder); err != nil {
				return err
			}
		}
		c, err := db.Sidecar.Read()
		switch {
		case err != nil || c == nil:
			return err
		case isWalferry && slot.ConfirmedFlush > c.Pos:
			return db.Sidecar.Remove()
		case !slot.Active:
			return nil
		}
	}
	return nil
}

// resumeSidecar lets the session write checkpoints from where the slot stands.
func (s *session) resumeSidecar(ctx context.Context) error {
	db := &s.outlet.DB
	var last *checkpoint.Checkpoint
	var snapshot string
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		if last, err = db.ReadSidecar(ctx, conn); err == nil {
			snapshot, err = passedSnapshot(ctx, conn, db.Database.Slot)
		}
		return err
	})
	if err != nil {
		return err
	}
	if gap := db.CompareSidecar(last, &replication.Slot{ConfirmedFlush: s.stream.Confirmed}); gap != nil {
		if !s.outlet.AcceptsGap {
			return gap
		}
		db.Log.Warn().Str("reason", gap.Error()).Msg("a gap is accepted: events in it may not have been published")
	}
	s.outlet.AcceptsGap = false
	if db.Sidecar.IsEmpty() {
		db.Log.Warn().Str("file", string(db.Sidecar)).Str("hint", "exclude it from the rotation of files").
			Msg("the checkpoint is empty, so it is not known whether the slot was advanced or created again since the last run")
	}

	found := s.serverState()
	from := checkpoint.Resume{From: replication.Progress{Flushed: s.stream.Start}, Snapshot: snapshot}
	if last != nil {
		if continued, err := last.Resume(found); err == nil {
			from.Snapshot = cmp.Or(continued.Snapshot, snapshot)
		}
	}
	k := &checkpoint.Keeper{
		Store:      db.SidecarStore(nil),
		Key:        db.CheckpointKey(),
		Interval:   db.Checkpoint.Interval,
		Progress:   s.inflight.Progress,
		Hurry:      func() bool { return s.hurries() || s.awaitsSidecar() },
		Written:    func(*checkpoint.Checkpoint) { s.ticks.feedback.Wake() },
		Membership: func() replication.Membership { return s.coverage.publication.Load().Membership },
	}
	if err := k.Begin(ctx, found, from, true); err != nil {
		return err
	}
	s.checkpoints.keeper.Store(k)
	s.checkpoints.observe(s.report.checked.Load())
	return nil
}

// awaitsSidecar reports whether a confirmation should not wait for checkpoint.interval, because a
// crash would repeat events, or because commits wait for it.
func (s *session) awaitsSidecar() bool {
	hasNewEvents := s.inflight.Progress().Last.Commit >= s.checkpoints.confirmable()
	return hasNewEvents || s.stream.Commits.List() == replication.NamesIt
}

// passedSnapshot returns a snapshot that sees only transactions which the slot has passed. It limits
// a repair until the session has observed a later one.
func passedSnapshot(ctx context.Context, conn *pgx.Conn, slot string) (string, error) {
	var xmin uint64
	err := conn.QueryRow(ctx, `/* walferry:horizon */ select `+table.RunningXID("catalog_xmin", table.SnapshotXmax)+`
		from pg_catalog.pg_replication_slots where slot_name = $1`, slot).Scan(&xmin)
	if err != nil {
		return "", fmt.Errorf("read where slot %q begins: %w", slot, err)
	}
	return fmt.Sprintf("%d:%[1]d:", xmin), nil
}

// streamsForWalferry reports whether a process is the walsender of a walferry. If the DSN has an
// application_name, only the role tells.
func streamsForWalferry(ctx context.Context, conn *pgx.Conn, pid string) (yes bool, err error) {
	err = conn.QueryRow(ctx, `/* walferry:holder */ select exists (select from pg_catalog.pg_stat_replication where pid::text = $1
		and (application_name like 'walferry%' or usename = session_user and current_setting('application_name') not like 'walferry%'))`, pid).Scan(&yes)
	if err != nil {
		return false, fmt.Errorf("look up the holder of the slot: %w", err)
	}
	return yes, nil
}
