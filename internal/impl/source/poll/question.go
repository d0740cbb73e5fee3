package poll

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/walferry/walferry/internal/lib/prepared"
)

// After a read that has found nothing, a poll first asks whether there is anything to read. That question checks neither the lease nor for a
// rewrite, so its answer advances nothing. A wrong "no" only delays rows, by at most rereadAfter.

// ownSession gives the reader's session the settings of reading, unless it may be shared. A question is then a single statement.
func (r *reader) ownSession(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	settings := map[string]string{"default_transaction_isolation": "repeatable read", "statement_timeout": "0"}
	maps.Copy(settings, readSettings)
	prepared.Enable(ctx, r.conn, settings)
}

// mustRead reports whether a table may have rows that are not read yet. The tables of one round have the same time began.
func (r *reader) mustRead(ctx context.Context, c *cursor, began time.Time) (bool, error) {
	if !c.quiet.recent() {
		return true, nil
	}
	if r.commits.lookedSince(began) && c.quiet.lasts(&r.commits) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	r.querying.begin("Postgres does not answer a poll")
	defer r.querying.end()
	findsRowsInFlight := c.Progress.Marks() && r.queue.rowsOf(c.index) > 0
	if c.hasIndex && !findsRowsInFlight {
		return r.ask(ctx, c)
	}
	if !c.quiet.lasts(&r.commits) {
		return true, nil
	}
	err := r.commits.look(ctx, r.conn)
	return !c.quiet.lasts(&r.commits), err
}

// ask looks for a new row in the table's index. An error of the statement counts as yes, because the read explains it better.
func (r *reader) ask(ctx context.Context, c *cursor) (anyRow bool, _ error) {
	xmax, running := limits(c.asked)
	sql, isPrepared := prepared.Statement(ctx, r.conn, c.questionSQL("$1::xid8", "$2::xid8[]"))
	switch {
	case !isPrepared:
		sql = reading + c.questionSQL(xmax, running)
	case !c.Progress.Marks():
		sql += "(" + xmax + ", " + running + ")"
	}
	rows, err := run(ctx, r.conn, sql)
	if r.conn.IsClosed() {
		return true, err
	}
	if err != nil || isTrue(rows[0][1]) {
		return true, nil
	}
	c.asked = string(rows[0][0])
	r.commits.note(c.asked)
	c.quiet.changes = r.commits.changes.Load()
	return false, nil
}

// questionSQL selects the present snapshot, and whether a row is pending. With progress by snapshot, it looks only at the transactions that have
// ended since another snapshot, whose limits it takes as SQL. So the rows of a long transaction are not read again and again.
func (t *Table) questionSQL(xmax, running string) string {
	const now = "pg_current_snapshot()"
	const begin = "/* walferry:question */ select " + now + ", "
	if t.Progress.Marks() {
		return begin + t.exists(t.unmarked("t."))
	}
	later := fmt.Sprintf("%s >= %s and %[1]s < pg_snapshot_xmax(%[3]s)", t.xid(), xmax, now)
	return begin + t.exists(later) + " or " + t.exists(t.xid().endedBy(running, now))
}
