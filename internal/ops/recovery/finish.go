package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/replication"
)

// finish writes the new checkpoint and then, unless the old slot is kept, creates the permanent slot. In the reverse order, a crash could
// leave the slot ahead of the checkpoint, which looks like lost events.
func (r *recovery) finish(ctx context.Context) error {
	resume := checkpoint.Resume{From: replication.Progress{Flushed: r.server.Start}, Snapshot: r.snapshot.XIDs}
	if r.kept != nil {
		resume = *r.kept
		if err := r.checkSlotUnmoved(ctx); err != nil {
			return err
		}
	}
	if err := r.recordRecovered(ctx); err != nil {
		return err
	}
	if err := delivery.NoteIgnoredTopics(ctx, r.DB); err != nil {
		return err
	}
	if r.leftOutRows != nil { // before the checkpoint, which says that all older rows are accounted for
		if err := r.store.Write(ctx, r.leftOutRows.Values(r.DB)); err != nil {
			return fmt.Errorf("record the rows that are left out: %w", err)
		}
	}
	totals, err := r.totals(ctx)
	if err != nil {
		return err
	}
	first := delivery.FirstCheckpoint{Server: r.server, Publication: r.publication, Resume: resume, Streak: r.streak, Totals: totals}
	first.Adopted = r.restart && r.kept != nil && r.value == nil
	if err := first.Write(ctx, r.DB, r.store); err != nil {
		return err
	}
	r.report.Start = resume.From.Flushed
	r.notef("wrote the checkpoint, at %s, to %s", resume.From.Flushed, r.Store.Place())
	if r.kept != nil {
		return nil
	}
	if err := r.dropLostSlot(ctx); err != nil {
		return err
	}
	if err := r.creator.Persist(ctx, r.Database.Slot); err != nil {
		return err
	}
	r.notef("created slot %s", r.Database.Slot)
	return nil
}

// restoreRetention creates the slot for replays again, which is mostly lost together with the other. Events flow without it, so it never fails.
func (r *recovery) restoreRetention(ctx context.Context) error {
	if r.backfill || r.Database.RetentionSlot() == "" { // `walferry init` does it itself
		return nil
	}
	err := r.creator.Drop(ctx) // the server may have no room for a third slot
	if err == nil {
		_, err = ops.EnsureRetention(ctx, r.DB, r.conn, r.primary, r.note)
	}
	if err != nil {
		r.notef("warning: no WAL is kept for replays until `walferry init` has created slot %s: %v", r.Database.RetentionSlot(), err)
	}
	return nil
}

// checkSlotUnmoved fails if another process is using the existing slot, or has advanced it during the recovery.
func (r *recovery) checkSlotUnmoved(ctx context.Context) error {
	now, err := replication.ReadSlot(ctx, r.conn, r.Database.Slot)
	switch {
	case err != nil:
		return err
	case now.Active || now.ConfirmedFlush != r.slot.ConfirmedFlush:
		return hint.Errorf("stop the process that reads it, and try again", "slot %q was used meanwhile: it is at %s, and was at %s", r.Database.Slot, now.ConfirmedFlush, r.slot.ConfirmedFlush)
	}
	return nil
}

// dropLostSlot drops the slot that Postgres has invalidated, if it still exists.
func (r *recovery) dropLostSlot(ctx context.Context) error {
	now, err := replication.ReadSlot(ctx, r.conn, r.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return nil
	}
	if err != nil {
		return err
	}
	if _, ok := errors.AsType[*replication.SlotLostError](now.Check(r.creator.Server.Database)); !ok {
		return hint.Errorf("find out who created it, and run `walferry recover` again", "slot %q was created again meanwhile, and is not lost", r.Database.Slot)
	}
	if _, err := r.conn.Exec(ctx, `/* walferry:drop */ select pg_drop_replication_slot($1)`, r.Database.Slot); err != nil {
		return fmt.Errorf("drop the lost slot %q: %w", r.Database.Slot, err)
	}
	r.notef("dropped the lost slot %s", r.Database.Slot)
	return nil
}

// recordRecovered notes that all candidates are accounted for, and that the slot sends what follows.
func (r *recovery) recordRecovered(ctx context.Context) error {
	switch {
	case r.doubted:
		r.streak.Forget(0)
	case r.gap:
		r.streak.Break()
	}
	if err := r.streak.Follow(ctx, r.DB, r.server.Membership); err != nil {
		return err
	}
	r.streak.Recovered(r.bound.since, r.snapshot.XIDs, r.kept == nil, r.waiting)
	return nil
}
