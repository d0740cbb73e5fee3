package poll

import (
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
)

// localZone gives the rest of a transaction the time zone that a new session has, instead of the one that values are printed in. Services fill
// columns of type timestamp in that zone, so marks, triggers and progress.where need it too.
const localZone = "set local timezone to default;"

// toLocalZone is localZone as an SQL expression.
const toLocalZone = "set_config('timezone', null, true)"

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

// passes reports whether an error is about the state of the server or the connection, so that the same statement may succeed later.
func passes(e *pgconn.PgError) bool {
	inClass := match.SQLClass(pgerrcode.ConnectionException, pgerrcode.TransactionRollback, pgerrcode.InsufficientResources,
		pgerrcode.OperatorIntervention, pgerrcode.SystemError)
	timedOut := match.SQLState(pgerrcode.IdleInTransactionSessionTimeout, match.TransactionTimeout, pgerrcode.LockNotAvailable)
	return e.Code != pgerrcode.ProtocolViolation && (inClass(e) || timedOut(e))
}
