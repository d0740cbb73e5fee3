package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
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

// heed stops the poller in order if another process wants the lease.
func (k *keeper) heed(wanted bool) {
	if wanted {
		k.handsOver = true
		k.endReads()
	}
}

// mark marks or deletes the acknowledged rows of a table. Those that it cannot mark stay in the queue, so the reader leaves them out.
func (k *keeper) mark(ctx context.Context, table int, now bool) error {
	t, rows := &k.db.Tables[table], k.queue.toMark(table)
	if len(rows) == 0 || !now && time.Now().Before(k.markAt[table]) {
		return nil
	}
	if err := k.lease.noteFirstMark(ctx, k.conn, t); err != nil {
		return err
	}
	k.expectMarks(t, len(rows))
	counter := k.queue.counters[table]
	result, err := k.writeMark(ctx, counter, marker{t}.markSQL(k.conn, rows, counter.unmarkedSQL(k.db.Entry)))
	if err != nil {
		return k.markFailed(ctx, table, err)
	}
	m, err := parseMarked(result)
	if err != nil {
		return fmt.Errorf("read the result of a mark in table %s: %w", t.SQLName(), err)
	}
	var left []rowID
	for _, i := range m.Locked {
		left = append(left, rows[i])
	}
	k.queue.marked(table, left)
	counter.marked(m)
	if len(left) < len(rows) {
		delete(k.Failures, t.Name())
	}
	if len(left) == 0 || left[0] != rows[0] {
		k.unmarkable[table].end()
	}
	if len(left) > 0 {
		k.unmarkable[table].begin("delivered rows of table " + t.SQLName() + " cannot be marked: another transaction has locked them")
	}
	k.watches[table].marked(m.IDs)
	k.notice(table, &changedRows, m.Changed)
	return nil
}

// markFailed returns nil if the mark is to be tried again in this session. An SQLSTATE does not tell whether the lease has ended, because a trigger
// may raise any. So a write without a mark decides that.
func (k *keeper) markFailed(ctx context.Context, table int, cause error) error {
	t := &k.db.Tables[table]
	if k.conn.IsClosed() {
		k.Failures[t.Name()]++
		if k.Failures[t.Name()] >= markAttempts {
			return k.giveUp(ctx, t, cause)
		}
		return fmt.Errorf("mark the delivered rows of table %s: %w", t.SQLName(), cause)
	}
	if _, err := k.write(ctx, ""); err != nil {
		return t.explain(k.conn, err)
	}
	if e, ok := errors.AsType[*pgconn.PgError](cause); !ok || !passes(e) || isRaised(e) {
		k.Failures[t.Name()]++
		if k.Failures[t.Name()] >= markAttempts {
			return k.giveUp(ctx, t, cause)
		}
	}
	k.markAt[table] = time.Now().Add(markAgain << k.Failures[t.Name()])
	k.unmarkable[table].begin(marker{t}.describeFailure(cause))
	return nil
}

// giveUp returns the error that stops walferry. It uses a new connection, because the mark may have ended the keeper's.
func (k *keeper) giveUp(ctx context.Context, t *Table, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	reason, refusal := marker{t}.describeFailure(cause), cascades.Refusal(cause)
	if conn, err := k.db.Connect(ctx); err == nil {
		defer pg.Disconnect(ctx, conn)
		present := *t
		if unfit, ok := errors.AsType[*hint.Error](present.Inspect(ctx, conn)); ok { // such as a missing right, for which it has a better hint
			return unfit
		}
		if names := (marker{t}).reactions(ctx, conn); names != "" && refusal == nil {
			reason += "; a mark runs " + names
		}
	}
	cure := "correct outbox.progress, or the table's constraint, trigger or rule"
	switch {
	case refusal != nil:
		cure = refusal.Hint
	case match.NameMissingInFunction(cause):
		cure = hint.SetSearchPath
	}
	return hint.Errorf(cure+": until then each start publishes these rows again", "%s", reason)
}

// notice counts and logs rows of a table. The next write stores them.
func (k *keeper) notice(table int, kind *noticeKind, rows int64) {
	if rows == 0 {
		return
	}
	t := &k.db.Tables[table]
	p := k.lease.Places[t.Name()]
	n := kind.of(&p)
	if time.Since(n.Last) >= noticeFor {
		n.Rows = 0
	}
	n.Rows, n.Last = n.Rows+rows, time.Now().UTC()
	k.lease.Places[t.Name()], k.noticed = p, true
	if kind.counter != nil {
		kind.counter(k.Poller).Add(float64(rows))
	}
	if k.mayLog(t.Name(), kind.found) {
		k.Log.Warn().Str("table", t.Name()).Str("hint", kind.cure).Msg(fmt.Sprintf(kind.found, humanize.Comma(n.Rows), t.SQLName()) + ": " + kind.why)
	}
}

// watchRemovals notices rows that have left a table. After an error, the next look covers the same time.
func (k *keeper) watchRemovals(ctx context.Context, i int) {
	t := &k.db.Tables[i]
	p := k.lease.Places[t.Name()]
	was := p.Removals
	now, err := t.readRemovals(ctx, k.conn, k.db.Entry.Name, was != nil)
	if err != nil && !match.SQLState(pgerrcode.UndefinedTable, pgerrcode.InvalidSchemaName)(err) { // without the table of readers, nobody is registered
		return
	}
	p.Removals = now
	k.lease.Places[t.Name()] = p
	k.noticed = k.noticed || (was == nil) != (now == nil)
	if now == nil {
		return
	}
	vanished := now.advance(was)
	k.notice(i, &deletedRows, vanished.Rows)
	k.notice(i, &detachedParts, vanished.Partitions)
	if now.truncatedSince(was) {
		k.notice(i, &truncations, 1)
	}
}

// expectMarks adds to what Postgres is expected to count as deleted. Call it before a mark, because Postgres counts one that fails too.
func (k *keeper) expectMarks(t *Table, rows int) {
	p := k.lease.Places[t.Name()]
	if p.Removals == nil || !p.Removals.MarksDelete {
		return
	}
	r := *p.Removals // copies of the Place share it
	r.Expected.Rows += int64(rows)
	p.Removals = &r
	k.lease.Places[t.Name()] = p
}
