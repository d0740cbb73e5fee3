package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// finisher writes the checkpoint of a recovery, and creates the new slot.
type finisher struct{ *request }

// writeCheckpoint stores that all candidates are accounted for, and that the
// slot sends what follows. It returns the LSN at which streaming resumes. All
// published rows must be acknowledged.
func (f finisher) writeCheckpoint(ctx context.Context, store checkpoint.Store, d *deployment, p plan,
	snapshot *table.Snapshot, out outcome,
) (start event.LSN, err error) {
	first := delivery.FirstCheckpoint{
		Server:      d.state,
		Publication: d.publication,
		Streak:      p.streak,
		Adopted:     f.restart && p.keepsSlot() && p.stored == nil,
		Also:        p.move.closing(),
	}
	if p.keepsSlot() {
		first.Resume = *p.kept
		if err := f.checkSlotUnmoved(ctx, d); err != nil {
			return 0, err
		}
	} else {
		first.Server.Start = d.creator.Start
		first.Resume = checkpoint.Resume{From: replication.Progress{Flushed: d.creator.Start}, Snapshot: snapshot.XIDs}
	}

	switch {
	case out.streakRefuted:
		p.streak.Forget(0)
	case p.gap && !p.slotHasTheRest:
		p.streak.Break()
	}
	if err := p.streak.Follow(ctx, f.DB, d.publication); err != nil {
		return 0, err
	}
	p.streak.Recovered(p.bound.since, snapshot.XIDs, !p.keepsSlot(), out.slot.lowestXID)

	if err := snapshot.Err(); err != nil {
		return 0, err
	}

	// The exceptions are stored before the checkpoint, which says that all
	// older rows are accounted for.
	if err := ignored.Note(ctx, f.DB); err != nil {
		return 0, err
	}
	if out.leftOut != nil {
		if err := store.Write(ctx, out.leftOut.Values(f.DB)); err != nil {
			return 0, fmt.Errorf("record the rows that are left out: %w", err)
		}
	}

	if first.Totals, err = f.totals(ctx, store, first, p, snapshot, out); err != nil {
		return 0, err
	}
	if err := first.Write(ctx, f.DB, store); err != nil {
		return 0, err
	}
	start = first.Resume.From.Flushed
	f.detailf("wrote the checkpoint, at %s, to %s", start, f.DB.Store.Place())
	return start, nil
}

// totals returns the totals that the audit continues with after the recovery,
// or nil if the audit is off.
func (f finisher) totals(ctx context.Context, store checkpoint.Store, first delivery.FirstCheckpoint, p plan,
	snapshot *table.Snapshot, out outcome,
) (totals *audit.Stream, err error) {
	// In a new deployment and after a move, the findings have exactly the rows
	// that the slot does not send.
	isNew := !p.keepsSlot() && p.bound.selectsAll() && p.stored == nil
	if p.move != nil && p.move.totals != nil {
		p.move.totals.AddVerified(out.findings)
		isNew = true
	}

	if isNew && f.Where == "" {
		err = snapshot.With(func(conn *pgx.Conn) (err error) {
			totals, err = database.FirstTotals(ctx, f.DB, conn, first.Publication)
			return err
		})
	} else {
		totals = database.NewTotals(f.DB)
		storedTotalsHold := !out.streakRefuted && !p.streak.LettersMoved()
		if storedTotalsHold {
			totals.Resume(store.Values(), first.Server)
		}
		totals.Follow(first.Publication, nil)
		if f.Where != "" { // the rows that are left out may be in any period of the earlier totals
			totals.NoteUncounted()
		}
	}
	totals.Recovered(out.findings, isNew)
	return totals, err
}

// persistSlot creates the permanent slot. Except in a move, it must follow
// writeCheckpoint. Otherwise a crash could leave the slot ahead of the checkpoint,
// which looks like lost events.
func (f finisher) persistSlot(ctx context.Context, d *deployment) error {
	if err := f.dropLostSlot(ctx, d); err != nil {
		return err
	}
	err := d.creator.Persist(ctx, f.DB.Database.Slot)
	if duplicateObject := match.SQLState(pgerrcode.DuplicateObject); duplicateObject(err) {
		return slotChanged("find out who created it, and try again", "slot %q was created again meanwhile", f.DB.Database.Slot)
	}
	if err != nil {
		return err
	}
	f.notef("created slot %s", f.DB.Database.Slot)
	return nil
}

// restoreRetention creates the slot for replays again, which is usually lost
// together with the bridge's slot. Events flow without it, so a failure is only
// a warning.
func (f finisher) restoreRetention(ctx context.Context, d *deployment) {
	if f.backfill || f.DB.Database.RetentionSlot() == "" { // `walferry init` creates that slot itself
		return
	}
	err := d.creator.Drop(ctx) // the server may have no room for a third slot
	if err == nil {
		_, err = wal.EnsureRetention(ctx, f.DB, d.pg.conn, d.pg.server, f.note)
	}
	if err != nil {
		f.notef("warning: no WAL is kept for replays until `walferry init` has created slot %s: %v", f.DB.Database.RetentionSlot(), err)
	}
}

// errSlotChanged says that another instance, or Patroni, has used or created
// the slot during the recovery.
var errSlotChanged = errors.New("the slot has changed")

func slotChanged(advice, format string, args ...any) error {
	return &hint.Error{Reason: fmt.Sprintf(format, args...), Hint: advice, Err: errSlotChanged}
}

// checkSlotUnmoved fails if another process is using the existing slot, or has
// advanced it during the recovery.
func (f finisher) checkSlotUnmoved(ctx context.Context, d *deployment) error {
	now, err := replication.ReadSlot(ctx, d.pg.conn, f.DB.Database.Slot)
	switch {
	case err != nil:
		return err
	case now.Active || now.ConfirmedFlush != d.slot.ConfirmedFlush:
		return slotChanged("stop the process that reads it, and try again",
			"slot %q was used meanwhile: it is at %s, and was at %s", f.DB.Database.Slot, now.ConfirmedFlush, d.slot.ConfirmedFlush)
	}
	return nil
}

// dropLostSlot drops the slot that Postgres has invalidated, if it still
// exists.
func (f finisher) dropLostSlot(ctx context.Context, d *deployment) error {
	now, err := replication.ReadSlot(ctx, d.pg.conn, f.DB.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return nil
	}
	if err != nil {
		return err
	}
	if _, ok := errors.AsType[*replication.SlotLostError](now.Check(d.creator.Server.Database)); !ok {
		return slotChanged("find out who created it, and try again",
			"slot %q was created again meanwhile, and is not lost", f.DB.Database.Slot)
	}
	if _, err := d.pg.conn.Exec(ctx, `/* walferry:drop */ select pg_drop_replication_slot($1)`, f.DB.Database.Slot); err != nil {
		return fmt.Errorf("drop the lost slot %q: %w", f.DB.Database.Slot, err)
	}
	f.notef("dropped the lost slot %s", f.DB.Database.Slot)
	return nil
}
