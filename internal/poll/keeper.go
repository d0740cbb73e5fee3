package poll

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	// writeTimeout limits a write. Without its synchronous standby, a commit would never end.
	writeTimeout = 30 * time.Second
	renewals     = 5 // in each Poll.Lease
	// markWithin is how long a mark waits for others. A write costs Postgres much more than another row in it.
	markWithin = 250 * time.Millisecond
)

// keeper stores what the broker has acknowledged, and renews the lease. It makes all writes of a Poller.
type keeper struct {
	*Poller
	conn    *pgx.Conn
	written time.Time   // when the last successful write began
	dirty   bool        // rows were acknowledged since
	acked   time.Time   // when the first of them was
	noticed bool        // a Notice has changed since
	final   *batch      // the last final batch that it has taken, or nil
	markAt  []time.Time // by table: when a mark that has failed is tried again

	sawRemovals time.Time // when it last looked for rows that have vanished

	endReads  func() // stops the poller in order
	handsOver bool
}

// run writes until ctx ends. A write in progress ends only with finishing, or its outcome would be unknown.
func (k *keeper) run(ctx, finishing context.Context) error {
	var saved chan struct{}
	for {
		wait, err := k.step(finishing, saved != nil)
		if err != nil {
			return err
		}
		if saved != nil {
			close(saved)
			saved = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.queue.acked:
		case <-time.After(wait):
		case saved = <-k.saveNow:
		}
	}
}

// step writes what is due, or all if now is true. It returns the time until more is due.
func (k *keeper) step(ctx context.Context, now bool) (next time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	rows, final := k.queue.take(k.db.Tables, k.lease.Places)
	if rows > 0 && !k.dirty {
		k.dirty = true
		k.acked = time.Now()
	}
	k.final = cmp.Or(final, k.final)
	flush := k.wantsFlush.Swap(false)
	writtenBefore := k.written
	var postponed time.Duration
	if !now && !flush {
		postponed = k.marksMayWait()
	}
	next, left := watchEvery, false
	looksForRemovals := !now && time.Since(k.sawRemovals) >= removalsEvery
	if looksForRemovals {
		k.sawRemovals = time.Now()
	}
	for i := range k.db.Tables {
		if looksForRemovals {
			k.watchRemovals(ctx, i)
		}
		if postponed == 0 {
			if err := k.mark(ctx, i, now); err != nil {
				return 0, err
			}
		}
		if len(k.queue.toMark(i)) > 0 {
			next = cmp.Or(postponed, markAgain)
			left = true
		}
		if !now && time.Now().After(k.watches[i].due) {
			k.notice(i, &ignoredRows, k.look(ctx, k.conn, i))
		}
	}
	isDue := time.Since(k.written) >= k.period() || now && k.dirty
	unflushed := flush && k.written.Equal(writtenBefore)
	if isDue || unflushed || k.noticed {
		if _, err := k.write(ctx, ""); err != nil {
			return 0, k.db.Entry.explain(k.conn, err)
		}
	}
	if flush {
		wait.Wake(k.flushed)
	}
	if k.final != nil && !k.dirty && !left {
		k.caughtUp.Store(k.final.backlog + 1)
	}
	return min(next, k.period()-time.Since(k.written)), nil
}

// marksMayWait returns how much longer the acknowledged rows may stay unmarked, or 0.
func (k *keeper) marksMayWait() time.Duration {
	endsBacklog := k.final != nil && k.caughtUp.Load() <= k.final.backlog
	if !k.dirty || endsBacklog {
		return 0
	}
	for i := range k.db.Tables {
		if k.queue.rowsOf(i) >= k.db.Batch { // the reader will soon need room
			return 0
		}
	}
	untilNextWrite := k.period() - time.Since(k.written)
	return max(0, min(markWithin-time.Since(k.acked), untilNextWrite))
}

// period returns the time between two writes that mark no row.
func (k *keeper) period() time.Duration {
	if k.dirty {
		return min(k.SaveEvery, k.db.Lease/renewals)
	}
	return k.db.Lease / renewals
}

// write stores the progress, renews the lease and runs sql, in one transaction.
func (k *keeper) write(ctx context.Context, sql string) ([][][]byte, error) {
	return k.writeMark(ctx, nil, sql)
}

// writeMark is write for sql that marks the rows of a counter.
func (k *keeper) writeMark(ctx context.Context, marking *counter, sql string) ([][][]byte, error) {
	for _, c := range k.queue.counters {
		c.store(k.lease.Places, c == marking)
	}
	began, writes := time.Now(), k.lease.Writes
	if k.dirty {
		writes++
	}
	k.saving.begin("Postgres does not commit the progress: is a synchronous standby missing?")
	begin := also(writing, k.lease.passUpdate(k.lease.progress(k.lease.Places, writes)), k.db.Entry.askedSQL(), "pg_current_xact_id()")
	results, err := runAll(ctx, k.conn, searchpath.FixedIfNeeded(k.conn), begin+runUpdate+sql)
	k.saving.end()
	if err != nil {
		return nil, err
	}
	if xid, wanted, ok := parseBeginning(results); ok {
		if sql == "" {
			k.commits.renewal.Store(xid)
		}
		k.heed(wanted)
	}
	k.lease.Writes, k.written, k.dirty, k.noticed = writes, began, false, false
	k.writes.Store(writes)
	k.renewedAt.Store(int64(began.Sub(k.started)))
	wait.Wake(k.renewed)
	return results[len(results)-1].Rows, nil
}

// parseBeginning returns the last two values of the SELECT that begins a write: its transaction ID, and whether another process wants the lease.
func parseBeginning(results []*pgconn.Result) (xid uint64, wanted, ok bool) {
	const afterSetTransaction = 1
	if len(results) <= afterSetTransaction || len(results[afterSetTransaction].Rows) == 0 {
		return 0, false, false
	}
	row := results[afterSetTransaction].Rows[0]
	return uint64(digits(row[len(row)-1])), isTrue(row[len(row)-2]), true
}

// finish stores all that is acknowledged, and releases the lease.
func (k *keeper) finish(ctx context.Context) error {
	_, err := k.step(ctx, true)
	return cmp.Or(err, k.lease.Release(ctx, k.conn))
}
