package poll

import (
	"context"
	"maps"
	"time"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// After a read that has found nothing, a poll first asks whether there is anything to read. That question does not check the lease,
// so its answer advances nothing. A wrong "no" only delays rows, by at most rereadAfter.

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
	send := run
	if !isPrepared || c.questionNeedsPath() {
		send = runWithRolePath
	}
	rows, err := send(ctx, r.conn, sql)
	if r.conn.IsClosed() {
		return true, err
	}
	if match.NameMissingInFunction(err) {
		c.plansWithPath = true
	}
	if err != nil || !c.saysNo(rows[0]) {
		return true, nil
	}
	c.asked = string(rows[0][answerSnapshot])
	r.commits.note(c.asked)
	c.quiet.changes = r.commits.changes.Load()
	return false, nil
}

// questionNeedsPath reports whether the question needs the role's search path, which doubles the statements of an idle poll.
func (c *cursor) questionNeedsPath() bool {
	comparesValues := len(c.Progress.Pending) > 0
	hasOwnOperator := comparesValues && !searchpath.ComparesInCatalog(c.Columns[c.Progress.Column].Kind)
	return hasOwnOperator || c.plansWithPath
}

// The columns of questionSQL. Only progress by snapshot has the last two.
const (
	answerSnapshot = iota
	answerAnyRow
	answerIntact
	answerParts
)

// saysNo reports whether an answer spares the read. With progress by snapshot, it must be about the table that the last read saw: an attached
// partition has old transaction IDs, and no later question looks at the transactions that a rewrite has hidden from this one.
// With marks, each question looks at all pending rows.
func (c *cursor) saysNo(answer [][]byte) bool {
	if isTrue(answer[answerAnyRow]) {
		return false
	}
	if c.Progress.Marks() {
		return true
	}
	parts, err := parseParts(answer[answerParts])
	sameParts := err == nil && maps.Equal(parts, c.parts)
	return sameParts && isTrue(answer[answerIntact])
}
