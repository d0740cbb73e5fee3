package prune

import (
	"context"
	"errors"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/proof/audit"
)

// These are the reasons why an expired partition is not dropped.
var (
	errRowsStay = errors.New("the partition has a row that must stay")
	errAwaited  = errors.New("another session waits for the partition")
	errAltered  = errors.New("the partition was replaced, rewritten or detached")
)

// pruneLeaf drops a partition if all of its rows may go. Otherwise it deletes rows, unless a later run may drop them.
func (t *pruner) pruneLeaf(ctx context.Context, l leaf) error {
	if !l.Expired {
		return t.deleteRows(ctx, l)
	}
	err := t.removePartition(ctx, l)
	isBusy := errors.Is(err, errAwaited) || match.SQLState(pgerrcode.LockNotAvailable)(err)
	switch {
	case err == nil:
		t.dropped++
		return nil
	case errors.Is(err, errAltered), isBusy && !l.Overdue:
		t.busy++
		return nil
	case isBusy:
		t.busy++
		return t.deleteRows(ctx, l)
	case errors.Is(err, errRowsStay), errors.Is(err, errWithdrawn): // deleteRows judges the rows anew
		return t.deleteRows(ctx, l)
	}
	return err
}

// removePartition judges the rows of a partition while writers continue, and then drops it. A dry run takes no lock
// that blocks them, and returns nil if it would drop the partition.
func (t *pruner) removePartition(ctx context.Context, l leaf) error {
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
	if err := t.others.announce(ctx, readers.Removed{Partitions: 1}); err != nil {
		return err
	}
	return t.dropIfEmpty(ctx, l)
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
