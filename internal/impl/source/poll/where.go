package poll

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// localZone gives the rest of a transaction the time zone that a new session has, instead of the one that values are printed in. Services fill
// columns of type timestamp in that zone, so marks, triggers and progress.where need it too.
const localZone = "set local timezone to default;"

// toLocalZone is localZone as an SQL expression.
const toLocalZone = "set_config('timezone', null, true)"

// where returns progress.where as one SQL expression, or "true". It needs localZone. The line break ends a comment.
func (t *Table) where() string {
	if t.Progress.Where == "" {
		return "true"
	}
	return "(" + t.Progress.Where + "\n)"
}

// heldBack selects the rows that would be pending without progress.where.
func (t *Table) heldBack() string { return t.unmarked("t.") + " and " + t.where() + " is not true" }

// inLocalZone takes the settings and the FROM clause of a query for up to c.limit pending rows. It returns those of a query that chooses the rows in
// localZone, and prints them as usual: count(*) makes Postgres choose all of them before the zone changes back, which is before it sends the first.
func (c *cursor) inLocalZone(plan, rest string) (_, _ string) {
	if c.Progress.Where == "" {
		return plan, rest
	}
	return plan + "select set_config('walferry.zone', current_setting('timezone'), true);" + localZone,
		fmt.Sprintf(` from (with walferry_chosen as materialized (select t.xmin, t.cmin, t.ctid, t.tableoid, t.*%s limit %d) select * from walferry_chosen
			where (select set_config('timezone', current_setting('walferry.zone'), true) from (select count(*) from walferry_chosen) n) is not null) as t%s`,
			rest, c.limit, c.orderBy())
}

// checkWhere fails unless progress.where is one condition that Postgres can evaluate without a write. Postgres parses it with and without
// parentheses, each time as a single statement, so it cannot end the statements that it becomes a part of.
func (t *Table) checkWhere(ctx context.Context, conn *pgx.Conn) error {
	if t.Progress.Where == "" {
		return nil
	}
	var batch pgconn.Batch // it is one transaction
	for _, sql := range []string{
		"select " + searchpath.OfRoleCall(conn),
		"select set_config('transaction_read_only', 'on', true), set_config('lock_timeout', '10s', true), set_config('jit', 'off', true)",
		"select set_config('enable_seqscan', 'off', true)",
		"explain select from " + t.from() + " where " + t.Progress.Where,
		"select from " + t.from() + " where " + t.At(Place{}).Pending() + " limit 1",
	} {
		batch.ExecParams(sql, nil, nil, nil, nil)
	}
	_, err := conn.PgConn().ExecBatch(ctx, &batch).ReadAll()
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && !passes(refused) {
		return t.badWhere(refused)
	}
	return t.explainRead(ctx, conn, err)
}

func (t *Table) badWhere(refused *pgconn.PgError) error {
	if refused.Position == 0 { // otherwise the message quotes the statement, and not a row
		refused = replication.Redact(refused)
	}
	return &hint.Error{
		Reason: fmt.Sprintf("progress.where does not fit table %s: %s (SQLSTATE %s)", t.SQLName(), refused.Message, refused.Code),
		Hint:   "write it as after WHERE, such as available_at <= now(). The table has the alias t",
		Err:    source.ErrAnswered,
	}
}

// passes reports whether an error is about the state of the server or the connection, so that the same statement may succeed later.
func passes(e *pgconn.PgError) bool {
	inClass := match.SQLClass(pgerrcode.ConnectionException, pgerrcode.TransactionRollback, pgerrcode.InsufficientResources,
		pgerrcode.OperatorIntervention, pgerrcode.SystemError)
	timedOut := match.SQLState(pgerrcode.IdleInTransactionSessionTimeout, match.TransactionTimeout, pgerrcode.LockNotAvailable)
	return e.Code != pgerrcode.ProtocolViolation && (inClass(e) || timedOut(e))
}

// HeldBack counts the rows that progress.where holds back now.
func (t *Table) HeldBack(ctx context.Context, conn *pgx.Conn) (source.RowCount, error) {
	if t.Progress.Where == "" {
		return 0, nil
	}
	return t.count(ctx, conn, "", t.heldBack())
}

// holdsBack reports whether progress.where holds a row back now.
func (t *Table) holdsBack(ctx context.Context, conn *pgx.Conn, row *table.Row) (bool, error) {
	n, err := t.count(ctx, conn, "", fmt.Sprintf("t.tableoid = %d::oid and t.ctid = %s and %s", row.TableOID, literal(row.CTID), t.heldBack()))
	return n > 0, err
}
