package prune

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// This file has the two transactions that keep writers waiting. DROP TABLE blocks all writers of the parent, so no rows
// are read under its lock. The partition is truncated first, which locks only the partition itself.

const (
	// shortWait limits the wait for a table lock. New writers queue up while we wait.
	shortWait = `set local lock_timeout = '100ms'; `
	// lockedPages is how much of a locked partition is read between two looks for waiting sessions: 16 MiB.
	lockedPages = 2048
)

// patienceOfWriters returns how long checkNoNewRow goes on while sessions wait.
// It leaves the rest of a second for the last read, and for TRUNCATE.
//
// Before Postgres 17, LOCK NOWAIT fails while any session waits,
// so the wait would be in vain.
func patienceOfWriters(serverVersion int) time.Duration {
	if serverVersion < 170000 {
		return 0
	}
	return 700 * time.Millisecond
}

// truncate removes the rows that checkRows has judged, unless the partition has got others since.
func (t *pruner) truncate(ctx context.Context, l leaf) error {
	return t.transact(ctx, func(tx pgx.Tx) error {
		now, err := t.lock(ctx, l, shortWait+"lock table "+l.Name+" in share row exclusive mode")
		if err != nil {
			return err
		}
		if now.file != l.File {
			return errAltered
		}
		if err := t.checkNoNewRow(ctx, l, now.pages); err != nil {
			return err
		}
		// If TRUNCATE waited for its stronger lock, it could deadlock with an application.
		if err := t.removeAll(ctx, l.removal(cascades.Truncate), "lock table "+l.Name+" nowait; truncate "+l.Name); err != nil {
			return err
		}
		return t.others.checkReleases(ctx, tx)
	})
}

// checkNoNewRow returns errRowsStay if a row was written since the pass began, because such a row has not been passed.
// It gives way to sessions that have waited for the lock for too long.
func (t *pruner) checkNoNewRow(ctx context.Context, l leaf, pages int64) error {
	waiters := fmt.Sprintf(`select from pg_catalog.pg_locks where relation = %d::oid and not granted
		and database = (select oid from pg_catalog.pg_database where datname = current_database())`, l.OID)
	// The time counts from the first session, because each may reach a timeout of its own.
	var awaitedSince time.Time
	for page := int64(0); page < pages; page += lockedPages {
		began := time.Now()
		sql := fmt.Sprintf(`/* walferry:new */ select count(*) as new_rows, exists (%s) as awaited %s and (%s) is not true`,
			waiters, l.fromPages(page, lockedPages), t.passed(l))
		var newRows int64
		var awaited bool
		err := searchpath.QueryRow(ctx, t.conn, sql).Scan(&newRows, &awaited)
		if awaited && awaitedSince.IsZero() {
			awaitedSince = began
		}
		hasWaitedLong := awaited && time.Since(awaitedSince) >= t.patience
		isLast := page+lockedPages >= pages
		switch {
		case err != nil:
			return err
		case newRows > 0:
			return errRowsStay
		case hasWaitedLong && !isLast:
			return errAwaited
		}
	}
	return nil
}

// dropIfEmpty drops a partition, unless a row was written since it was truncated.
func (t *pruner) dropIfEmpty(ctx context.Context, l leaf) error {
	if err := t.others.announce(ctx, readers.Removed{Partitions: 1}); err != nil {
		return err
	}
	return t.transact(ctx, func(tx pgx.Tx) error {
		now, err := t.lock(ctx, l, shortWait+"lock table only "+l.Parent+", "+l.Name)
		if err != nil {
			return err
		}
		if now.pages > 0 {
			return errRowsStay
		}
		if err := t.removeAll(ctx, l.removal(cascades.Drop), "drop table "+l.Name); err != nil {
			return err
		}
		return t.others.checkReleases(ctx, tx)
	})
}

// removeAll runs the SQL of a TRUNCATE or a DROP in the open transaction.
func (t *pruner) removeAll(ctx context.Context, r cascades.Removal, sql string) error {
	return t.guard.Run(ctx, t.conn, r, func() (int64, error) { return 0, searchpath.Exec(ctx, t.conn, sql) })
}

// storage has the present values of leaf.File and leaf.Pages.
type storage struct {
	file  uint32
	pages int64
}

// lock runs a statement that locks a partition by its name. It returns errAltered if the name has passed to another
// table, or if the partition has been detached since it was listed.
func (t *pruner) lock(ctx context.Context, l leaf, statement string) (now storage, _ error) {
	if _, err := t.conn.Exec(ctx, statement); err != nil {
		return now, err
	}
	sql := fmt.Sprintf(`/* walferry:locked */ select relfilenode as file, %s as pages from pg_catalog.pg_class c
		where c.oid = %d and c.oid = $1::regclass and %s = %d
			and $2::regclass in (select relid from pg_partition_ancestors(c.oid))`, pagesSQL, l.OID, linkSQL, l.Link)
	err := t.conn.QueryRow(ctx, sql, l.Name, t.name).Scan(&now.file, &now.pages)
	if errors.Is(err, pgx.ErrNoRows) {
		return now, errAltered
	}
	return now, err
}
