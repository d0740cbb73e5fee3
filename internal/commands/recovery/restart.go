package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// ErrUnbounded is returned with Options.Bounded, before anything is published, if each row is a candidate.
var ErrUnbounded = errors.New("every row is a candidate")

// Restart is Backfill for a database that may have a slot and a checkpoint. It keeps a slot that is not lost, and
// ignores the checkpoint. If leaveOut is true, it publishes no row, and records all as left out.
func Restart(ctx context.Context, o Options, leaveOut bool) (*Report, error) {
	o.DB.AcceptGap = true
	if leaveOut {
		o.Where = noRow
	}
	report, err := newRecovery(&request{Options: o, backfill: true, restart: true}).run(ctx)
	return report, bridge.Explain(o.DB.Database.Name, err)
}

// noRow is the condition of a Restart that leaves all rows out.
const noRow = "false"

// DropUnreadableSlot drops the slot if it has changes from before its publication was created. First it publishes the
// events before these changes, because only the slot may have them. If it has accepted a gap for that, it returns the
// name of the saved checkpoint: see Options.From and ForgetGap.
func DropUnreadableSlot(ctx context.Context, o Options) (gap string, err error) {
	err = o.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		slot, err := replication.ReadSlot(ctx, conn, o.DB.Database.Slot)
		if errors.Is(err, replication.ErrNoSlot) {
			return nil
		}
		if err != nil {
			return err
		}
		err = wal.CheckSlotAge(ctx, o.DB, true)
		if errors.Is(err, wal.ErrUnchecked) { // a lost slot cannot be checked. The recovery reports any other cause
			return nil
		}
		if !errors.Is(err, hint.ErrOlderSlot) {
			return err
		}
		o.Say(err.Error() + ". It is replaced, after it has sent the events before these")
		gap, err = salvage(ctx, o, slot)
		if err != nil {
			return err
		}
		replication.AwaitFree(ctx, conn, slot.Name)
		if err := wal.DropSlot(ctx, conn, slot.Name); err != nil {
			return fmt.Errorf("drop slot %q: %w", slot.Name, err)
		}
		return nil
	})
	return gap, err
}

// salvage runs a bridge up to the first change that the slot cannot send. If that bridge has accepted a gap, salvage
// returns the name of the checkpoint that was saved before the gap.
func salvage(ctx context.Context, o Options, slot *replication.Slot) (gap string, err error) {
	former, err := o.DB.ReadCheckpoint(ctx)
	if err != nil {
		return "", err
	}
	o.DB.Log = zerolog.Nop() // this bridge is expected to accept a gap, and to end with an error
	ended := drain(ctx, o, slot.ServerLSN, former == nil)
	if ended != nil && !wal.IsOlderSlot(ended) {
		return "", ended
	}
	if former == nil || ctx.Err() != nil {
		return "", ctx.Err()
	}
	values, err := o.DB.Store.Read(ctx)
	if values[checkpoint.SavedKey(o.DB.CheckpointKey(), former.GapName())] == nil {
		return "", err
	}
	return former.GapName(), err
}

// ForgetGap deletes the checkpoint that was saved before a gap, once the rows of the gap are accounted for.
func ForgetGap(ctx context.Context, o Options, name string) error {
	return state.Put(ctx, o.DB.Store, checkpoint.SavedKey(o.DB.CheckpointKey(), name), nil)
}
