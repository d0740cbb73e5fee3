package prune

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// pruneLeaf drops a partition if all of its rows may go. Otherwise it deletes rows.
//
// DROP TABLE blocks all writers of the parent, so no rows are read under its lock. The partition is first checked and
// truncated, which locks only the partition itself. If TRUNCATE waited for its stronger lock, it could deadlock with an
// application.
func (t *pruner) pruneLeaf(ctx context.Context, l leaf) error {
	if !l.Expired {
		return t.deleteRows(ctx, l)
	}
	rows, err := t.measure(ctx, l)
	if err != nil {
		return err
	}
	truncate := "lock table " + l.Name + " nowait; truncate " + l.Name
	done, err := t.ifRemovable(ctx, l, l.Name+" in share row exclusive mode", truncate)
	if done && !t.dryRun {
		t.audit.Subtract(rows)
		if err := t.others.announce(ctx, readers.Removed{Partitions: 1}); err != nil {
			return err
		}
		done, err = t.ifRemovable(ctx, l, "only "+l.Parent+", "+l.Name, "drop table "+l.Name)
	}
	refused, byPostgres := errors.AsType[*pgconn.PgError](err)
	switch {
	case done:
		t.dropped++
		return nil
	case byPostgres && refused.Code == replication.LockNotAvailable:
		t.busy++
	case errors.Is(err, errWithdrawn): // deleteRows judges the rows anew
	case err != nil:
		return err
	}
	return t.deleteRows(ctx, l)
}

// ifRemovable takes a lock, and runs a statement if all rows of the partition may be deleted. It reports whether it has
// committed the statement. A dry run takes no lock, and reports whether it would run the statement.
func (t *pruner) ifRemovable(ctx context.Context, l leaf, lock, statement string) (removable bool, err error) {
	if t.dryRun {
		err = t.transact(ctx, func(pgx.Tx) (err error) {
			removable, err = t.isRemovable(ctx, l)
			return err
		})
		if removable && err == nil {
			err = t.checkOwner(ctx, l)
		}
		return removable && err == nil, err
	}
	err = t.transact(ctx, func(tx pgx.Tx) (err error) {
		if _, err := tx.Exec(ctx, shortWait+"lock table "+lock); err != nil {
			return err
		}
		if removable, err = t.isRemovable(ctx, l); err != nil || !removable {
			return err
		}
		if _, err := tx.Exec(ctx, statement); err != nil {
			return err
		}
		return t.others.checkReleases(ctx, tx)
	})
	return removable && err == nil, err
}

// isRemovable reports whether each row of a partition is old, has been passed, and is released by delivery.Decide.
func (t *pruner) isRemovable(ctx context.Context, l leaf) (removable bool, err error) {
	sql := fmt.Sprintf(`/* walferry:removable */ select not exists (select from %s where (%s and %s) is not true)`,
		l.Name, t.age.Old, t.passed(l))
	if err := t.conn.QueryRow(ctx, sql).Scan(&removable); err != nil || !removable {
		return false, err
	}
	err = t.eachRow(ctx, "from only "+l.Name+" as t", func(r *row) error {
		fate, err := t.decide(r)
		removable = removable && fate == delivery.Done
		return err
	})
	return removable, err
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
