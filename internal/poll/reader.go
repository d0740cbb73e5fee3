package poll

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/table"
)

const (
	inspectEvery = 10 * time.Second
	explainEvery = time.Minute
	readTimeout  = 10 * time.Minute // the first query of a large backlog may read all of it
)

// alongIndex makes a query read an index in its order. Statistics know of no backlog, so Postgres would sort all of it for each batch.
const alongIndex = "select set_config('enable_sort', 'off', true), set_config('enable_bitmapscan', 'off', true);"

// reader queries the tables in turn, while earlier rows are published and marked.
type reader struct {
	*Poller
	conn    *pgx.Conn
	rows    table.Abridger // of conn
	cursors []cursor

	flushedBelow uint64 // the commits of the transactions below it are on disk
	withoutLSNs  bool   // the server does not tell how far its WAL is flushed
}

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

func (r *reader) run(ctx context.Context) error {
	r.ownSession(ctx)
	notifications := newNotifyPace()
	var backlog int64
	for final := false; ; {
		if latest := r.backlog.Load(); latest != backlog {
			backlog = latest
			final = false
			for i := range r.cursors {
				r.cursors[i].forgetEnd()
			}
		}
		next, ended := time.Now().Add(r.db.Interval), true
		if err := r.pollDue(ctx); err != nil {
			return err
		}
		for i := range r.cursors {
			c := &r.cursors[i]
			ended = ended && c.ended
			if c.due.Before(next) {
				next = c.due
			}
		}
		if ended && !final {
			final = true
			r.queue.push(&batch{final: true, backlog: backlog})
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Until(next)):
		case <-r.notified:
			by := notifications.next(time.Now())
			for i := range r.cursors {
				r.cursors[i].notify(by)
			}
		}
	}
}

// pollDue polls the tables that are due.
func (r *reader) pollDue(ctx context.Context) error {
	began := time.Now()
	for i := range r.cursors {
		c := &r.cursors[i]
		if began.Before(c.due) {
			continue
		}
		reads, err := r.mustRead(ctx, c, began)
		if err != nil {
			return c.explain(r.conn, err)
		}
		if !reads {
			c.due = began.Add(r.db.Interval)
			c.emptied = began
		} else if err := r.poll(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// poll reads one batch, and hands it on.
func (r *reader) poll(ctx context.Context, c *cursor) error {
	c.quiet = quiet{}
	if err := r.queue.awaitRoom(ctx, c.index, r.db.Batch, c.Progress.Marks()); err != nil {
		return err
	}
	began := time.Now()
	since := cmp.Or(c.since, began)
	b := &batch{table: c.index, since: cmp.Or(c.emptied, since)}
	r.querying.begin("a query of table " + c.SQLName() + " does not return")
	more, err := r.read(ctx, c, b)
	r.querying.end()
	if table.Rewritten(err) { // it stays due
		return nil
	}
	if isLocked(err) {
		r.locked[c.index].begin(c.explainRead(ctx, r.conn, err).Error())
		c.due = time.Now().Add(r.db.Interval)
		return nil
	}
	if err != nil {
		return c.explain(r.conn, err)
	}
	r.locked[c.index].end()
	c.due, c.since = began, since
	if !more {
		c.due = began.Add(r.db.Interval)
	}
	if !more || b.closes { // all rows that follow are newer
		c.since, c.ended, c.resumed = time.Time{}, !c.resumed, false
		c.emptied = since
		if c.Progress.Marks() { // each query has a new snapshot
			c.emptied = began
		}
	}
	if dependsOnRowsAlone := c.Progress.Where == ""; dependsOnRowsAlone && !more && len(b.rows) == 0 {
		c.quiet = quiet{changes: r.commits.changes.Load(), at: began}
		c.asked = c.place.Done
	}
	b.acked = make([]atomic.Bool, len(b.rows))
	if r.queue.counters[c.index] != nil {
		b.sent = make([]audit.Row, len(b.rows))
	}
	b.open.Store(int64(len(b.rows)))
	r.queue.push(b)
	if c.ended && !more {
		r.queue.foundEnd(c.index)
	}
	if len(b.rows) == 0 {
		return nil
	}
	select {
	case r.batches <- b:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// read fills b, and reports whether to read again at once.
func (r *reader) read(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if time.Since(c.inspected) > inspectEvery {
		before := c.OID
		if err := c.refresh(ctx, r.conn); err != nil || c.OID != before {
			return false, cmp.Or(err, ErrChanged)
		}
		c.inspected = time.Now()
	}
	if time.Since(c.explained) > explainEvery {
		if c.hasIndex, err = c.indexed(ctx, r.conn); err != nil {
			return false, err
		}
		c.explained = time.Now()
	}
	if c.Progress.Marks() {
		return r.readUnmarked(ctx, c, b)
	}
	return r.readWindow(ctx, c, b)
}

// versionColumns identify a version of a row that is to be marked.
const versionColumns = "t.xmin, t.ctid, pg_catalog.pg_relation_filenode(t.tableoid)"

// readUnmarked reads the first pending rows that are not in flight.
func (r *reader) readUnmarked(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	rest := " from " + c.from() + " where " + c.At(c.place).Pending()
	if flying := r.queue.inFlight(c.index); len(flying) > 0 {
		xmins, places, files := arrays(flying)
		rest += " and (t.xmin::text, t.ctid, pg_catalog.pg_relation_filenode(t.tableoid)) not in " + // xid has no order
			fmt.Sprintf("(select * from unnest('%s'::text[], '%s'::tid[], '%s'::oid[]))", xmins, places, files)
	}
	plan := ""
	if c.hasIndex {
		plan = alongIndex
	}
	plan, rest = c.inLocalZone(plan, rest+c.orderBy())
	got, err := r.fetch(ctx, c, b, selection{plan: plan, head: versionColumns, rest: rest})
	return got.more, err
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

// arrays returns the first columns of rows that are marked, each as the text of an array.
func arrays(rows []rowID) (_, _, _ string) {
	var xmins, places, files []byte
	for _, r := range rows {
		xmins, files = strconv.AppendUint(append(xmins, ','), uint64(r.xmin), 10), strconv.AppendUint(append(files, ','), uint64(r.file), 10)
		places = strconv.AppendInt(append(places, `,"(`...), r.place>>16, 10)
		places = append(strconv.AppendInt(append(places, ','), r.place&0xffff, 10), `)"`...)
	}
	return fmt.Sprintf("{%s}", xmins[1:]), fmt.Sprintf("{%s}", places[1:]), fmt.Sprintf("{%s}", files[1:])
}

// newCursors starts with small batches, because the size of the rows is not known.
func newCursors(d *Database, places Places) (cursors []cursor) {
	for i, t := range d.Tables {
		p := places[t.Name()]
		cursors = append(cursors, cursor{Table: t, index: i, limit: min(16, d.Batch), place: p, resumed: p.Next != ""})
	}
	return cursors
}
