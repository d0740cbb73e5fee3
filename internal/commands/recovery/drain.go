package recovery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// errDrainFirst ends a recovery before it has published anything. Rows are missing, and the slot may have older events
// of their keys, which the recovery cannot publish before them.
var errDrainFirst = errors.New("the slot must be drained first")

// backlogError is errDrainFirst, with what drainSlot needs to know after the first attempt has released its lock.
type backlogError struct {
	// until is the end of the WAL when the slot was inspected.
	until event.LSN

	// stored and gap come from the plan of the first attempt.
	stored []byte
	gap    bool
}

func (*backlogError) Error() string { return errDrainFirst.Error() }

// drainSlot lets a bridge publish what the slot has, and then recovers the gap that this bridge has accepted. In the
// other order, the slot's events would pass as the newest of their keys.
func (r *recovery) drainSlot(ctx context.Context, backlog *backlogError) (*Report, error) {
	current, err := checkpoint.Parse(backlog.stored)
	if err != nil {
		return nil, err
	}
	o := r.Options
	o.From = cmp.Or(o.From, current.GapName())
	r.tell("the events that the slot still has may be older, so they are published first. If this command does not finish, "+
		"continue with `walferry recover --from %s`", o.From)
	if ended := drain(ctx, o, backlog.until, false); ended != nil {
		return nil, ended.Err
	}
	err = o.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		waiting, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		replication.AwaitFree(waiting, conn, o.DB.Database.Slot)
		return nil
	})
	if err != nil {
		return nil, err
	}
	report, err := newRecovery(&request{Options: o, drained: true}).run(ctx)
	if err == nil && backlog.gap {
		err = ForgetGap(ctx, o, current.GapName())
	}
	return report, err
}

// drain runs a bridge that accepts a gap, and publishes what the slot has up to an LSN. It returns why the bridge has
// ended early, or nil.
func drain(ctx context.Context, o Options, until event.LSN, adopt bool) *bridge.Error {
	o.DB.IgnoresPause = true
	draining := bridge.Options{Settings: o.DB.Settings, Until: until}
	draining.AcceptGap = true
	draining.AdoptSlot = adopt
	ended, _ := errors.AsType[*bridge.Error](bridge.New(wiring.ProcessOf(o.DB), draining).Run(ctx))
	return ended
}
