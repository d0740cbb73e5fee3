package recovery

import (
	"context"
	"errors"
	"math"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
)

// Forecast is what Run or Restart would find once a deployment is restored.
type Forecast struct {
	// Rows is the number of rows that would be published. If the slot cannot be read yet, it includes the rows that the
	// slot still has.
	Rows int64
	// Twice is how many of these rows the slot also sends, at most.
	Twice int64
	// Unbounded says that there are rows, and that every row is a candidate. It may be true beside an error.
	Unbounded bool
	// Exact says that only rows since the checkpoint would be published, and that no topic has them or is known to have lost them.
	Exact bool
	// Uncounted says that no row was compared, so that Rows, Twice and Exact are not known.
	Uncounted bool
	// Losses may also be set beside an error.
	Losses Losses
}

// Preview is a dry run that also works while the publication or a table is missing, or the slot cannot be read. With
// o.DryRun, it reports its steps, and checks the permissions unless something is missing.
func Preview(ctx context.Context, o Options, damage *source.Damage) (Forecast, error) {
	return preview(ctx, o, damage, true)
}

// PreviewUncounted is Preview, but reads no payload and no topic. Options.Found later gets the count.
func PreviewUncounted(ctx context.Context, o Options, damage *source.Damage) (Forecast, error) {
	o.Bounded = true
	return preview(ctx, o, damage, false)
}

func preview(ctx context.Context, o Options, damage *source.Damage, counts bool) (Forecast, error) {
	if o.DB.Store == nil {
		return Forecast{}, state.ErrNone
	}
	verbose := o.DryRun && !damage.Unbounded && !wal.IsMissing(damage.Cause)
	if !verbose {
		o.Say = func(string) {}
		o.Note = nil
		o.NoteDetail = nil
	}
	o.DryRun = true
	o.DB.AcceptGap = !damage.Continues
	r := newRecovery(&request{Options: o, backfill: !damage.Continues, restart: !damage.Continues})
	pg, err := r.inspector.connect(ctx)
	if err != nil {
		return Forecast{}, err
	}
	defer pg.close(ctx)
	d, err := r.inspector.inspectDamaged(ctx, pg)
	if err != nil {
		return Forecast{}, err
	}
	defer d.creator.Close(ctx)

	p, err := r.planner.plan(d)
	if err != nil {
		return Forecast{}, err
	}
	if !damage.HasSlot || d.lost != nil {
		if err := CheckFreeSlots(ctx, pg.conn, r.DB.Database.Slot); err != nil {
			return Forecast{}, err
		}
	}
	if damage.Unbounded {
		p.bound = bound{}
	}
	switch err := r.planner.checkKeptSlot(ctx, p); {
	case errors.Is(err, hint.ErrOlderSlot): // the repair replaces the slot
		p.kept = nil
	case err != nil:
		return Forecast{}, err
	}
	losses, err := r.announcer.losses(ctx, d, p)
	if err != nil {
		return Forecast{}, err
	}
	if err := r.announcer.announce(ctx, d, p, losses); err != nil {
		return Forecast{}, err
	}

	snapshot, err := r.openSnapshot(ctx, d.creator, p)
	if err != nil {
		return Forecast{}, err
	}
	defer snapshot.Close(ctx)
	p = r.planner.widenIfAhead(p, snapshot)
	if err := r.planner.checkFormer(ctx, pg, p, snapshot); err != nil {
		return Forecast{}, err
	}
	if !counts && !p.bound.selectsAll() {
		return Forecast{Uncounted: true, Losses: losses}, nil
	}
	out, err := r.sender.publishMissing(ctx, pg, p, snapshot)
	if !counts && errors.Is(err, ErrUnbounded) {
		return Forecast{Uncounted: true, Unbounded: true, Losses: losses}, nil
	}
	if err == nil && verbose {
		err = r.checkWrites(ctx, pg, out.writes)
	}
	found := r.forecast(p, snapshot, out)
	found.Losses = losses
	slotIsUnread := damage.HasSlot && d.lost == nil && !p.keepsSlot()
	if slotIsUnread {
		found.Twice = found.Rows
	}
	return found, err
}

// forecast returns what a comparison has found, without the losses.
func (r *request) forecast(p plan, snapshot *table.Snapshot, out outcome) Forecast {
	_, readsBack := r.DB.Broker.(broker.Readable)
	brokerHasLostRows := out.report.Lost > 0 || out.streakRefuted
	_, nextXID, _ := table.SnapshotLimits(snapshot.XIDs)
	hasWrappedAround := nextXID > math.MaxUint32
	return Forecast{
		Rows:      out.report.Missing,
		Twice:     out.slot.twice,
		Unbounded: p.bound.selectsAll() && out.report.Candidates > 0,
		Exact:     readsBack && !p.bound.selectsAll() && !brokerHasLostRows && !hasWrappedAround,
	}
}
