package prune

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
)

// These are the reasons why an expired partition is not dropped.
var (
	errRowsStay = errors.New("the partition has a row that must stay")
	errAwaited  = errors.New("another session waits for the partition")
	errAltered  = errors.New("the partition was replaced, rewritten or detached")
)

// pruneLeaves prunes each leaf, also after one has failed. It returns the first error.
func (t *pruner) pruneLeaves(ctx context.Context, leaves []leaf) (first error) {
	dependents, err := t.readDependents(ctx, leaves)
	if err != nil {
		return err
	}
	for _, l := range leaves {
		if d, isNeeded := dependents[l.OID]; isNeeded {
			err = t.emptyPartition(ctx, l, d)
		} else {
			err = t.pruneLeaf(ctx, l)
		}
		first = cmp.Or(first, err)
		if err != nil && l.Parent != "" {
			t.failedPartitions = append(t.failedPartitions, l.Name)
		}
		if t.conn.IsClosed() || ctx.Err() != nil {
			return cmp.Or(first, ctx.Err())
		}
	}
	return first
}

// pruneLeaf drops a partition if all of its rows may go. Otherwise it deletes rows, unless a later run may drop them.
func (t *pruner) pruneLeaf(ctx context.Context, l leaf) error {
	if !l.Expired {
		return t.deleteRows(ctx, l)
	}
	err := t.truncateIfReleased(ctx, l)
	if err == nil && !t.dryRun {
		err = t.dropIfEmpty(ctx, l)
	}
	if err != nil {
		return t.fallBack(ctx, l, err)
	}
	t.dropped++
	return nil
}

// emptyPartition removes the rows of an expired partition that cannot be dropped.
func (t *pruner) emptyPartition(ctx context.Context, l leaf, d dependent) (err error) {
	removalsBefore := t.deleted + t.truncated
	switch {
	case l.Pages == 0:
	case d.IsForeignKey:
		err = t.deleteRows(ctx, l)
	default:
		if err = t.truncateIfReleased(ctx, l); err == nil {
			t.truncated++
		} else {
			err = t.fallBack(ctx, l, err)
		}
	}
	// A running bridge does not repeat this in each run after the last row has gone.
	hasRemovedRows := t.deleted+t.truncated > removalsBefore
	if hasRemovedRows || !t.background {
		t.noteNeeded(l, d)
	}
	return err
}

// fallBack deals with the reason why a partition was not truncated or dropped.
// It deletes single rows, unless a later run may do better.
func (t *pruner) fallBack(ctx context.Context, l leaf, reason error) error {
	isBusy := errors.Is(reason, errAwaited) || match.SQLState(pgerrcode.LockNotAvailable)(reason)
	switch {
	case errors.Is(reason, errAltered), isBusy && !l.Overdue:
		t.busy++
		return nil
	case isBusy:
		t.busy++
		return t.deleteRows(ctx, l)
	case errors.Is(reason, errRowsStay), errors.Is(reason, errWithdrawn): // deleteRows judges the rows anew
		return t.deleteRows(ctx, l)
	}
	return reason
}

// truncateIfReleased judges the rows of a partition while writers continue, and then truncates it.
// A dry run takes no lock that blocks them, and returns nil if it would truncate the partition.
func (t *pruner) truncateIfReleased(ctx context.Context, l leaf) error {
	var rows audit.Removal
	err := t.transact(ctx, func(pgx.Tx) (err error) {
		rows, err = t.checkRows(ctx, l)
		return err
	})
	if err != nil {
		return err
	}
	if t.dryRun {
		return t.checkOwner(ctx, l)
	}
	if err := t.truncate(ctx, l); err != nil {
		return err
	}
	t.audit.Subtract(rows)
	return nil
}

// checkRows returns errRowsStay unless each row of a partition is old, has been passed, and is released by
// delivery.Decide. It must run in a transaction, and returns the result of measure.
func (t *pruner) checkRows(ctx context.Context, l leaf) (audit.Removal, error) {
	if _, err := t.lock(ctx, l, "lock table "+l.Name+" in access share mode"); err != nil {
		return audit.Removal{}, err
	}
	rows, removable, err := t.measure(ctx, l)
	if err == nil && removable && !t.releasesAll(l) {
		err = t.eachRow(ctx, "from only "+l.Name+" as t", func(r *row) error {
			decision, err := t.decide(r)
			removable = removable && decision == delivery.Done
			return err
		})
	}
	if err == nil && !removable {
		return rows, errRowsStay
	}
	return rows, err
}

// releasesAll reports whether delivery.Decide releases each row of a leaf that the bridge has passed. The Evidence knows
// nothing of a partition that was attached after it was opened.
func (t *pruner) releasesAll(l leaf) bool {
	hasOtherReader := len(t.others.entries) > 0
	return t.allDelivered && !hasOtherReader && t.judge.HasInspected(t.outbox.Table, l.OID)
}

// checkOwner fails if the role may not drop a partition.
func (t *pruner) checkOwner(ctx context.Context, l leaf) error {
	var may bool
	err := t.conn.QueryRow(ctx, `/* walferry:owner */ select `+mayDropSQL("$2::text")+`
		from pg_catalog.pg_class c where oid = $1::regclass`, l.Name, l.Parent).Scan(&may)
	if err == nil && !may {
		return hint.Errorf("pass the table's owner with --admin-dsn", "prune table %s: the role may not drop partition %s", t.name, l.Name)
	}
	return err
}
