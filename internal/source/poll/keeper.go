package poll

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

const (
	// writeTimeout limits a write. Without its synchronous standby, a commit would never end.
	writeTimeout = 30 * time.Second
	renewals     = 5 // in each Poll.Lease
	markAgain    = 100 * time.Millisecond
)

// keeper stores what the broker has acknowledged, and renews the lease. It makes all writes of a Poller.
type keeper struct {
	*Poller
	conn    *pgx.Conn
	written time.Time // when the last successful write began
	dirty   bool      // rows were acknowledged since
	final   bool

	endReads  func() // stops the poller in order
	heeded    time.Time
	handsOver bool
}

// run writes until ctx ends. A write in progress ends only with finishing, or its outcome would be unknown.
func (k *keeper) run(ctx, finishing context.Context) error {
	var settled chan struct{}
	for {
		wait, err := k.step(finishing, settled != nil)
		if err != nil {
			return err
		}
		if settled != nil {
			close(settled)
			settled = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.queue.acked:
		case <-time.After(wait):
		case settled = <-k.settle:
		}
	}
}

// step writes what is due, or all if now is true. It returns the time until more is due.
func (k *keeper) step(ctx context.Context, now bool) (wait time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	rows, final := k.queue.take(k.db.Tables, k.lease.Progress)
	k.dirty, k.final = k.dirty || rows > 0, k.final || final
	wait, left := k.db.Lease, false
	for i := range k.db.Tables {
		if err := k.mark(ctx, i); err != nil {
			return 0, err
		}
		if len(k.queue.toMark(i)) > 0 {
			wait, left = markAgain, true
		}
	}
	if time.Since(k.written) >= k.period() || now && k.dirty {
		if _, err := k.write(ctx, ""); err != nil {
			return 0, k.db.explain(k.conn, err)
		}
	}
	if k.final && !k.dirty && !left {
		k.caughtUp.Store(true)
	}
	return min(wait, k.period()-time.Since(k.written)), k.heed(ctx)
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
	began, writes := time.Now(), k.lease.Writes
	if k.dirty {
		writes++
	}
	k.saving.begin("Postgres does not commit the progress: is a synchronous standby missing?")
	rows, err := run(ctx, k.conn, writing+k.lease.saving(k.lease.Progress, writes)+sql)
	if k.saving.end(); err != nil {
		return nil, err
	}
	k.lease.Writes, k.written, k.dirty = writes, began, false
	k.writes.Store(writes)
	k.renewedAt.Store(int64(began.Sub(k.started)))
	signal(k.renewed)
	return rows, nil
}

// mark marks or deletes the acknowledged rows of a table. Those that another transaction has locked stay in the queue.
func (k *keeper) mark(ctx context.Context, table int) error {
	t, rows := &k.db.Tables[table], k.queue.toMark(table)
	if len(rows) == 0 {
		return nil
	}
	if err := k.lease.noteFirstMark(ctx, k.conn, t); err != nil {
		return err
	}
	result, err := k.write(ctx, t.markSQL(rows))
	var left []rowID
	switch state := sqlState(err); {
	case state == replication.LockNotAvailable, state == "40P01", state == "40001": // a deadlock in a trigger; a row has moved to another partition
		left = rows
	case strings.HasPrefix(state, "23"), strings.HasPrefix(state, "P0"):
		return hint.Errorf("correct progress.sent, or the table's constraint or trigger: until then each start publishes these rows again",
			"the delivered rows of table %s cannot be marked (SQLSTATE %s): the server's log says why", t.SQLName(), state)
	case err != nil:
		return t.explain(k.conn, err)
	}
	for _, row := range result {
		if isTrue(row[1]) {
			return hint.Errorf("look at the table's triggers: until then each start publishes these rows again", "rows of table %s are still pending after they were marked", t.SQLName())
		}
		left = append(left, rows[digits(row[0])-1])
	}
	if k.queue.marked(table, left); len(left) == 0 || left[0] != rows[0] {
		k.unmarkable[table].end()
	}
	if len(left) > 0 {
		k.unmarkable[table].begin("delivered rows of table " + t.SQLName() + " cannot be marked: another transaction has locked them, or a trigger skips the change")
	}
	return nil
}

// markSQL marks the versions of rows that were read. It returns the number of each that is still there, and whether the mark had no effect on it.
func (t *Table) markSQL(rows []rowID) string {
	const same = "t.ctid = g.place and t.xmin = g.writer and pg_relation_filenode(t.tableoid) = g.file"
	lock, change, pending := "no key update", "update "+t.from()+" set "+t.set()+" from", t.unmarked("t.")
	if t.deletes() {
		lock, change, pending = "update", "delete from "+t.from()+" using", "false"
	}
	// lock_timeout is below the default of deadlock_timeout, so that a trigger's lock gives way to a service.
	return fmt.Sprintf(`set local lock_timeout = '500ms';
		set local enable_seqscan = off; set local enable_hashjoin = off; set local enable_mergejoin = off; set local work_mem = '16MB';
		with given as materialized (select * from %s with ordinality as g(writer, place, file, n)),
		locked as materialized (select g.* from given g join %s on %s for %s of t skip locked),
		marked as (%s locked g where %[3]s returning g.n, %[6]s as pending)
		select n, true from marked where pending union all
		select g.n, false from (select * from given where n not in (select n from marked) offset 0) g join %[2]s on %[3]s order by 1`,
		unnest(rows, "xid"), t.from(), same, lock, change, pending)
}

// finish stores all that is acknowledged, and releases the lease.
func (k *keeper) finish(ctx context.Context) error {
	_, err := k.step(ctx, true)
	return cmp.Or(err, k.lease.Release(ctx, k.conn))
}

// testify copies the number of writes to the Store, until ctx ends, and then once more. An error only makes the witness older.
func (p *Poller) testify(ctx, finishing context.Context) {
	if p.db.Store == nil {
		return
	}
	notes, err := p.db.Store.Notes()
	if err != nil {
		p.Log.Warn().Err(err).Msg(noWitness)
		return
	}
	defer notes.Close()
	for told, failed := p.witnessed, false; ; {
		last := sleep(ctx, p.SaveEvery, nil) != nil
		if writes := p.writes.Load(); writes != told {
			err := p.db.testify(finishing, notes, p.lease.ID, writes)
			if err == nil {
				told = writes
			} else if !failed {
				p.Log.Warn().Err(err).Msg(noWitness)
			}
			failed = err != nil
		}
		if last {
			return
		}
	}
}

const noWitness = "the witness of the progress cannot be written: a restore of the database may go unnoticed"
