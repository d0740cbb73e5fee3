package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Forecast is what Run or Restart would find once a deployment is restored.
type Forecast struct {
	Rows      int64 // it would publish so many. If the slot cannot be read yet, they include those that it still has
	Twice     int64 // at most so many of them are also sent by the slot
	Unbounded bool  // there are rows, and each is a candidate
}

// Preview is a dry run that also works while the publication or a table is missing, or the slot cannot be read. With o.DryRun, it reports its
// steps, and checks the permissions unless something is missing.
func Preview(ctx context.Context, o Options, d *source.Damage) (Forecast, error) {
	verbose := o.DryRun && !d.Unbounded && !wal.IsMissing(d.Cause)
	if !verbose {
		o.Say = func(string) {}
		o.Note = nil
	}
	o.DryRun = true
	o.AcceptGap = !d.Continues
	r := &recovery{Options: o, backfill: !d.Continues, restart: !d.Continues}
	defer r.close(ctx)
	if err := ops.Steps(ctx, r.inspectDamaged, r.plan); err != nil {
		return Forecast{}, err
	}
	if d.Unbounded {
		r.bound = bound{}
	}
	switch err := r.checkKeptSlot(ctx); {
	case errors.Is(err, hint.ErrOlderSlot): // the repair replaces it
		r.kept = nil
	case err != nil:
		return Forecast{}, err
	}
	err := ops.Steps(ctx, r.announce, r.nameOpenTransactions, r.openSnapshot, r.checkFormer, r.publishMissing)
	if err == nil && verbose {
		err = r.checkWrites(ctx)
	}
	unbounded := r.bound.since == 0 && r.report.Candidates > 0
	found := Forecast{Rows: r.report.Missing, Twice: r.twice, Unbounded: unbounded}
	if slotIsUnread := d.HasSlot && !r.lost && r.kept == nil; slotIsUnread {
		found.Twice = found.Rows
	}
	return found, err
}

// inspectDamaged is inspect. If the publication is missing or incomplete, it continues with the tables that exist, and without the slot.
func (r *recovery) inspectDamaged(ctx context.Context) error {
	if err := r.inspect(ctx); !wal.IsMissing(err) {
		return err
	}
	r.publication = &replication.Publication{}
	r.slot = nil
	if err := r.ResolveAll(ctx, r.conn); err != nil {
		return err
	}
	var present []config.Outbox
	for _, t := range r.Database.Outbox {
		name := database.Published(r.Table(t)).String()
		var exists bool
		if err := r.conn.QueryRow(ctx, `/* walferry:exists */ select to_regclass($1) is not null`, name).Scan(&exists); err != nil {
			return fmt.Errorf("look up table %s: %w", name, err)
		}
		if exists {
			present = append(present, t)
		}
	}
	r.Database.Outbox = present
	cfg, err := r.ConnConfig()
	if err != nil {
		return err
	}
	return r.inspectServer(ctx, cfg)
}
