package recovery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// errDrainFirst ends a recovery before it has published anything. Rows are missing, and the slot may have older events of their keys, which
// the recovery cannot publish before them.
var errDrainFirst = errors.New("the slot must be drained first")

// drainSlot lets a bridge publish what the slot has, and then recovers the gap that this bridge has accepted. In the other order, the slot's
// events would pass as the newest of their keys.
func (r *recovery) drainSlot(ctx context.Context) (*Report, error) {
	current, err := checkpoint.Parse(r.value)
	if err != nil {
		return nil, err
	}
	o := r.Options
	o.From = cmp.Or(o.From, current.GapName())
	r.tell("the events that the slot still has may be older, so they are published first. If this command does not finish, "+
		"continue with `walferry recover --from %s`", o.From)
	draining := bridge.Options{Options: wiring.OptionsOf(o.Settings), Until: r.slot.ServerLSN}
	draining.AcceptGap = true
	if e, ok := errors.AsType[*bridge.Error](bridge.New(draining).Run(ctx)); ok {
		return nil, e.Err
	}
	err = o.WithSQL(ctx, func(conn *pgx.Conn) error {
		waiting, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		replication.AwaitFree(waiting, conn, o.Database.Slot)
		return nil
	})
	if err != nil {
		return nil, err
	}
	report, err := (&recovery{Options: o, drained: true}).run(ctx)
	if err == nil && r.gap {
		err = state.Put(ctx, o.Store, checkpoint.SavedKey(o.CheckpointKey(), current.GapName()), nil)
	}
	return report, err
}
