package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// ErrUnreleased is in the error of Release if there is another reader, which then keeps rows.
var ErrUnreleased = errors.New("release the rows of a shared table")

// Release registers the database as a reader of its tables, and tells the other readers which rows it no longer needs.
// It does nothing if the role cannot register, and reads no table that has no other reader. first is true in the first
// call with a configuration. Its errors are *bridge.Error.
func Release(ctx context.Context, o Options, first bool) error {
	o.Background = true
	o.DryRun = true // it stores no result of the audit
	if first {
		o.forgetEmptyRules(ctx)
	}
	return bridge.Explain(o.DB.Database.Name, o.DB.PG.With(ctx, func(own *pgx.Conn) error {
		if _, err := o.DB.Resolve(ctx, own); err != nil {
			return err
		}
		list, err := readers.Read(ctx, own, &o.DB.Database)
		if err != nil || !list.Exists {
			return err
		}
		err = list.Register(ctx, own, &o.DB.Database)
		if err == nil && first {
			err = list.ForgetFormer(ctx, own)
		}
		shares := slices.ContainsFunc(o.DB.Database.Outbox, func(t config.Outbox) bool { return list.Shared(t.Table) })
		switch {
		case readers.LacksRight(err): // `walferry doctor` reports the missing right
			return nil
		case err != nil, !shares:
			return err
		}
		if err := o.releaseShared(ctx, own, list); err != nil {
			return fmt.Errorf("%w: %w", ErrUnreleased, err)
		}
		return nil
	}))
}

func (o Options) releaseShared(ctx context.Context, own *pgx.Conn, list *readers.List) error {
	parts, err := list.Parts(ctx, own)
	if err != nil || len(parts) == 0 {
		return err
	}
	if o.DB.Store == nil && !o.DB.ReadsTables {
		return o.releasePassed(ctx, own, list, parts)
	}
	p, err := o.begin(ctx, own)
	if err != nil {
		return err
	}
	defer p.close(ctx)
	all := func(*pruner) audit.Span { return audit.Always() }
	return p.withTables(ctx, p.newPruners(nil), all, func(ctx context.Context, tables []*pruner) error {
		return p.release(ctx, tables, list, parts)
	})
}

// forgetEmptyRules removes the former entries of ignore.topics that have left out no row. If it fails, the entries
// stay, which is safe.
func (o Options) forgetEmptyRules(ctx context.Context) {
	former, err := ignored.ReadFormer(ctx, o.DB)
	if err == nil {
		err = former.ForgetIfEmpty(ctx)
	}
	if err != nil {
		o.Say("look for rows that were once ignored: " + err.Error())
	}
}

// releasePassed releases all rows that the slot has confirmed. Without a store, nothing else is known of them.
func (o Options) releasePassed(ctx context.Context, own *pgx.Conn, list *readers.List, parts map[string][]uint32) error {
	server, err := o.DB.Source().ReadServer(ctx, own)
	if err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, own, o.DB.Database.Slot)
	if err != nil {
		return err
	}
	now := source.Moment{Snapshot: slot.Snapshot, LSN: slot.SnapshotLSN}
	if err := o.DB.Source().Await(ctx, own, now, o.wait("run")); err != nil {
		return err
	}
	passed, _, _ := table.SnapshotLimits(slot.Snapshot)
	for name, oids := range parts {
		release := readers.Release{SystemID: server.SystemID, Parts: oids, Passed: passed}
		err = errors.Join(err, list.Report(ctx, own, name, release))
	}
	return err
}

// findNeeded adds the transactions of the rows that this database would not delete to r.
func (t *pruner) findNeeded(ctx context.Context, r *readers.Release) error {
	if err := cmp.Or(t.match.Incomplete, t.audit.Failure()); err != nil {
		return err
	}
	leaves, err := t.leaves(ctx)
	var reasons []string
	hold := func(xid uint64, decision delivery.PruneDecision) {
		r.Held.Add(xid)
		if decision != delivery.IsNotPassed && !slices.Contains(reasons, decision.String()) {
			reasons = append(reasons, decision.String())
		}
	}
	for _, l := range leaves {
		for page := int64(0); page < l.Pages && err == nil; page += stepPages {
			began := time.Now()
			err = t.transact(ctx, func(pgx.Tx) error { return t.findNeededIn(ctx, l, page, hold) })
			wait.For(ctx, time.Since(began))
		}
	}
	r.Why = strings.Join(reasons, ", ")
	if err != nil {
		return err
	}
	return t.checkUnmoved(ctx, leaves)
}

// findNeededIn calls hold for the rows of one step that must stay. These include the rows below the horizon that the
// audit has not judged, because the release would otherwise cover them.
func (t *pruner) findNeededIn(ctx context.Context, l leaf, page int64, hold func(uint64, delivery.PruneDecision)) error {
	err := t.eachRow(ctx, l.fromStep(page)+" and "+t.passed(l), func(r *row) error {
		decision, err := t.decide(r)
		if decision != delivery.Done {
			hold(r.XID, decision)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.eachRow(ctx, l.fromStep(page)+" and "+t.belowHorizon+" and not "+t.passed(l), func(r *row) error {
		hold(r.XID, delivery.IsNotPassed)
		return nil
	})
}

// checkUnmoved fails if rows may have changed their places between two steps, so that no step has seen them.
func (t *pruner) checkUnmoved(ctx context.Context, before []leaf) error {
	now, err := t.leaves(ctx)
	if err == nil && !slices.EqualFunc(before, now, func(a, b leaf) bool { return a.File == b.File }) {
		return table.RewrittenError(t.name)
	}
	return err
}
