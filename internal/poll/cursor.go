package poll

import (
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/match"
)

// cursor is how far the reader has come in a table.
type cursor struct {
	Table
	index     int
	limit     int // the number of rows that fit a batch
	due       time.Time
	inspected time.Time
	explained time.Time // when hasIndex was found out
	since     time.Time // zero unless more rows are known to wait
	emptied   time.Time // the rows that are not read yet were committed after it; zero if that is not known
	hasIndex  bool      // an index has the pending rows; if they are marked, in their order
	ended     bool      // a query has found the end of the table
	quiet     quiet     // of the last read

	plansWithPath bool // a question has failed, because a function of an index or a constraint needs the role's search path

	// With progress by snapshot:
	place   Place
	asked   string // the snapshot of the last read or question that has found no row
	parts   Parts  // those that adopt has seen last
	resumed bool   // the open window is that of an earlier session or backlog
	rows    int64  // how many rows the open window has; 0 if none is open, or it is not measured yet
	small   bool   // no window is open, and the last one has ended with less than a batch
	// first and last are the values of the order column between which the rest of the open window lies.
	first, last int64
}

// notify has the table read by a time, because a row has just been committed.
func (c *cursor) notify(by time.Time) {
	c.quiet = quiet{}
	if by.Before(c.due) {
		c.due = by
	}
	if c.since.IsZero() {
		c.emptied = time.Now()
	}
}

// forgetEnd has the end of the table found again, with a snapshot that is not older than this call.
func (c *cursor) forgetEnd() {
	c.ended = false
	c.quiet = quiet{}
	c.resumed = c.place.Next != ""
}

// orderBy sorts rows that are marked. A time is the same for the rows of one transaction, so ties are broken.
func (c *cursor) orderBy() string {
	order, id := " order by "+column(c.order()), c.Query.Table.Columns[decode.RoleID].Name
	switch {
	case c.Columns[c.order()].Unique || c.order() == id:
		return order
	case c.countedID():
		return order + ", " + column(id)
	case c.order() == config.OwnOrder: // rows that are older than the column have one value
		order += ", pg_catalog.age(t.xmin) desc"
	}
	return order + ", t.cmin::text::bigint, t.ctid"
}

// sorted selects rows by a condition on their transaction IDs, and sorts them. The addition keeps Postgres from using the order column's index.
func (c *cursor) sorted(where string) selection {
	order := column(c.order())
	return selection{
		head: "t.xmin, " + order,
		rest: fmt.Sprintf(" from %s where %s order by %s + 0::bigint", c.from(), where, order),
	}
}

// alongOrder selects the rest of the open window by the index of the order column.
func (c *cursor) alongOrder() selection {
	order := column(c.order())
	rows := c.At(c.place)
	return selection{
		plan: alongIndex,
		head: "t.xmin, " + order,
		rest: fmt.Sprintf(" from %s where %s and (%s and %s) is true and %s between %d and %d order by %[5]s",
			c.from(), c.xid().visible(literal(c.place.Next)), rows.undone(), rows.inWindowParts(), order, c.first, c.last),
	}
}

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
