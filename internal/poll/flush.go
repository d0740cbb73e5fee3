package poll

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// flushWait is how long the reader leaves it to other sessions to flush the WAL. On a busy server, one of them commits meanwhile.
const flushWait = 2 * time.Millisecond

// awaitFlush returns when a crash of Postgres cannot take back the rows that were read with a snapshot. With synchronous_commit = off, a commit is
// visible before it is on disk.
func (r *reader) awaitFlush(ctx context.Context, rows []rowID, snapshot string) error {
	xmin, xmax, _ := table.SnapshotLimits(snapshot)
	if !slices.ContainsFunc(rows, func(row rowID) bool { return uint64(uint32(xmax)-row.xmin) <= xmax-r.flushedBelow }) {
		return nil
	}
	flushed, err := r.flushedByOthers(ctx)
	if err != nil {
		return err
	}
	if !flushed { // a commit of the keeper flushes all WAL before it
		r.wantsFlush.Store(true)
		wait.Wake(r.queue.acked)
		select {
		case <-r.flushed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	r.flushedBelow = xmin
	return nil
}

// flushedByOthers reports whether all WAL that exists now is flushed, at the latest after flushWait.
func (r *reader) flushedByOthers(ctx context.Context) (bool, error) {
	var written event.LSN
	for wait := flushWait; !r.withoutLSNs; wait = 0 {
		sql, _ := prepared.Statement(ctx, r.conn, "select "+r.held+", pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn()")
		rows, err := run(ctx, r.conn, sql)
		if match.Of[*pgconn.PgError](err) { // the keeper's commit flushes instead, and reports a cause that lasts
			r.withoutLSNs = match.FunctionRefused(err)
			break
		}
		if err != nil {
			return false, err
		}
		if !isTrue(rows[0][0]) {
			return false, ErrLost
		}
		insert, insertErr := event.ParseLSN(string(rows[0][1]))
		flush, err := event.ParseLSN(string(rows[0][2]))
		if err = cmp.Or(insertErr, err); err != nil {
			return false, err
		}
		written = cmp.Or(written, insert)
		if reached := replication.Reached(flush, written); reached || wait == 0 {
			return reached, nil
		}
		if err := sleep(ctx, wait, nil); err != nil {
			return false, err
		}
	}
	return false, nil
}
