package poll

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

const (
	inspectEvery = 10 * time.Second
	readTimeout  = 10 * time.Minute // the first query of a large backlog may read all of it
)

// alongIndex makes a query read an index in its order. Statistics know of no backlog, so Postgres would sort all of it for each batch.
const alongIndex = "set local enable_sort = off; set local enable_bitmapscan = off;"

// reader queries the tables in turn, while earlier rows are published and marked.
type reader struct {
	*Poller
	conn    *pgx.Conn
	cursors []cursor
}

// cursor is how far the reader has come in a table.
type cursor struct {
	Table
	index     int
	limit     int // the number of rows that fit a batch
	due       time.Time
	inspected time.Time
	since     time.Time // zero unless more rows are known to wait
	walks     bool      // an index has the pending rows in their order
	ended     bool      // a query has found the end of the table

	// With progress by snapshot:
	place      Place
	resumed    bool  // the open window is that of an earlier session
	rows, last int64 // of the open window: how many rows it has, and its highest value of the order column; 0 rows if none is open
}

func (r *reader) run(ctx context.Context) error {
	for final := false; ; {
		next, ended := time.Now().Add(r.db.Interval), true
		for i := range r.cursors {
			c := &r.cursors[i]
			if !time.Now().Before(c.due) {
				if err := r.poll(ctx, c); err != nil {
					return err
				}
			}
			if ended = ended && c.ended; c.due.Before(next) {
				next = c.due
			}
		}
		if ended && !final {
			final = true
			r.queue.push(&batch{final: true})
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Until(next)):
		case <-r.notified:
			for i := range r.cursors {
				r.cursors[i].due = time.Time{}
			}
		}
	}
}

// poll reads one batch, and hands it on.
func (r *reader) poll(ctx context.Context, c *cursor) error {
	if err := r.queue.awaitRoom(ctx, c.index, r.db.Batch, c.Progress.Marks()); err != nil {
		return err
	}
	began := time.Now()
	b := &batch{table: c.index, since: cmp.Or(c.since, began)}
	r.querying.begin("a query of table " + c.SQLName() + " does not return")
	more, err := r.read(ctx, c, b)
	r.querying.end()
	if sqlState(err) == replication.LockNotAvailable {
		r.locked[c.index].begin(c.explainRead(ctx, r.conn, err).Error())
		c.due = time.Now().Add(r.db.Interval)
		return nil
	}
	if err != nil {
		return c.explain(r.conn, err)
	}
	r.locked[c.index].end()
	if c.due, c.since = began, b.since; !more {
		c.due = began.Add(r.db.Interval)
	}
	if !more || b.closes { // all rows that follow are newer
		c.since, c.ended, c.resumed = time.Time{}, !c.resumed, false
	}
	b.acked = make([]atomic.Bool, len(b.rows))
	b.open.Store(int64(len(b.rows)))
	if r.queue.push(b); len(b.rows) == 0 {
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
		if c.inspected = time.Now(); c.Progress.Marks() {
			if c.walks, err = c.indexed(ctx, r.conn); err != nil {
				return false, err
			}
		}
	}
	if c.Progress.Marks() {
		return r.readUnmarked(ctx, c, b)
	}
	return r.readWindow(ctx, c, b)
}

// readUnmarked reads the first pending rows that are not in flight.
func (r *reader) readUnmarked(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	const head = "t.xmin, t.ctid, pg_relation_filenode(t.tableoid)"
	rest := " from " + c.from() + " where " + c.Pending(c.place)
	if flying := r.queue.inFlight(c.index); len(flying) > 0 {
		rest += " and (t.xmin::text, t.ctid, pg_relation_filenode(t.tableoid)) not in (select * from " + unnest(flying, "text") + ")" // xid has no order
	}
	plan := ""
	if c.walks {
		plan = alongIndex
	}
	plan, rest = c.inLocalZone(plan, rest+c.orderBy(), c.limit)
	return r.fetch(ctx, c, b, plan, head, rest)
}

// orderBy sorts rows that are marked. A time is the same for the rows of one transaction, so ties are broken.
func (t *Table) orderBy() string {
	order, id := " order by "+column(t.order()), t.Query.Table.Columns[decode.RoleID].Name
	switch {
	case t.Columns[t.order()].Unique || t.order() == id:
		return order
	case t.countedID():
		return order + ", " + column(id)
	}
	return order + ", t.cmin::text::bigint, t.ctid"
}

// unnest returns an SQL function call whose rows are the first columns of rows that are marked. xmin gets the given type.
func unnest(rows []rowID, xmin string) string {
	var xmins, places, files []byte
	for _, r := range rows {
		xmins, files = strconv.AppendUint(append(xmins, ','), uint64(r.xmin), 10), strconv.AppendUint(append(files, ','), uint64(r.file), 10)
		places = strconv.AppendInt(append(places, `,"(`...), r.place>>16, 10)
		places = append(strconv.AppendInt(append(places, ','), r.place&0xffff, 10), `)"`...)
	}
	return fmt.Sprintf("unnest('{%s}'::%s[], '{%s}'::tid[], '{%s}'::oid[])", xmins[1:], xmin, places[1:], files[1:])
}

// readWindow reads the next rows of the open window, or of a new one.
func (r *reader) readWindow(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	p, order := &c.place, column(c.order())
	if c.rows == 0 {
		if err := r.openWindow(ctx, c); err != nil {
			return false, err
		}
	}
	b.window = *p
	if c.rows > 0 {
		// A small window is found by its transaction IDs, and sorted. A large one would be sorted again for each batch, so it is read along the
		// order column.
		plan, where := "", c.window(p.Done, literal(p.Next)+"::pg_snapshot")+fmt.Sprintf(" and %s + 0::bigint > %d order by %[1]s + 0::bigint", order, p.After)
		if c.rows > int64(r.db.Batch) {
			plan = alongIndex
			where = fmt.Sprintf("%s and (%s) is true and %s > %d and %[3]s <= %[5]d order by %[3]s", c.visible(literal(p.Next)), c.unseen(p.Done), order, p.After, c.last)
		}
		if more, err = r.fetch(ctx, c, b, plan, "t.xmin, "+order, " from "+c.from()+" where "+where); err != nil {
			return false, err
		}
	}
	if n := len(b.rows); n > 0 {
		p.After = b.rows[n-1].place
	}
	if more && p.After < c.last {
		return true, nil
	}
	b.closes, more = true, c.resumed || c.rows >= int64(r.db.Batch)
	p.Done, p.Next, p.After, c.rows = p.Next, "", 0, 0
	return more, nil
}

// openWindow takes a snapshot, unless an earlier session has left one, and measures the rest of the window that ends there.
func (r *reader) openWindow(ctx context.Context, c *cursor) error {
	p, order := &c.place, column(c.order())
	next, after := "pg_current_snapshot()", ""
	if p.Next != "" {
		next, after = literal(p.Next)+"::pg_snapshot", fmt.Sprintf(" and %s + 0::bigint > %d", order, p.After)
	}
	rows, err := run(ctx, r.conn, reading+fmt.Sprintf("select %s, %s::regclass::oid = %d, %s, count(*), min(%s), max(%[5]s) from %s where %s%s",
		r.held, literal(c.SQLName()), c.OID, next, order, c.from(), c.window(p.Done, next), after))
	switch {
	case err != nil:
		return err
	case !isTrue(rows[0][0]):
		return ErrLost
	case !isTrue(rows[0][1]):
		return ErrChanged
	}
	found := rows[0]
	p.Next, c.rows, p.After, c.last = string(found[2]), digits(found[3]), digits(found[4])-1, digits(found[5])
	return nil
}

// fetch runs a query for up to c.limit rows, and copies as many as fit into b. It reports whether there may be more.
func (r *reader) fetch(ctx context.Context, c *cursor, b *batch, plan, head, rest string) (more bool, err error) {
	columns, selected, heads := c.Query.Table.Columns, head, strings.Count(head, ",")+1
	v := r.spare()
	for i, col := range columns {
		if _, exists := c.Columns[col.Name]; exists && columns.Index(col.Name) == i {
			v.columns, selected = append(v.columns, i), selected+", "+column(col.Name)
		}
	}
	b.values, v.types = v, make([]decode.Type, len(columns))
	sql := fmt.Sprintf("%s%sselect 1 / (%s and %s::regclass::oid = %d)::int; select %s%s limit %d", reading, plan, r.held, literal(c.SQLName()), c.OID, selected, rest, c.limit)
	results, seed, sent, guarded := r.conn.PgConn().Exec(ctx, sql), uint64(crc32.ChecksumIEEE([]byte(c.Name()))), 0, false
	for results.NextResult() {
		result := results.ResultReader()
		fields := result.FieldDescriptions()
		if len(fields) == 0 || fields[0].Name != "xmin" {
			_, _ = result.Close() // results.Close returns the error
			continue
		}
		guarded = true
		for i, f := range fields[heads:] {
			v.types[v.columns[i]] = decode.Type{OID: f.DataTypeOID, Modifier: f.TypeModifier}
		}
		for ; result.NextRow(); sent++ {
			if len(v.data) < batchBytes { // the server has sent the others, which are read again
				b.add(result.Values(), heads, seed)
			}
		}
	}
	switch err := results.Close(); {
	case err == nil:
	case !guarded && sqlState(err) == "22012":
		return false, ErrLost
	case !guarded || !replication.CannotSend(err):
		return false, err
	case len(b.rows) == 0:
		return false, r.unsendable(ctx, c, reading+plan+"select t.tableoid, t.ctid"+rest+" limit 1", err)
	default: // the next query begins with the row that has failed
		return true, nil
	}
	more = sent == c.limit || sent > len(b.rows)
	if sent > len(b.rows) {
		c.limit = len(b.rows)
	} else if more && len(v.data) < batchBytes/2 {
		c.limit = min(2*c.limit, r.db.Batch)
	}
	if len(b.rows) == 0 {
		r.recycle(b)
	}
	return more, nil
}

// unsendable names the row that Postgres has failed to send. sql selects its place.
func (r *reader) unsendable(ctx context.Context, c *cursor, sql string, cause error) error {
	rows, err := run(ctx, r.conn, sql)
	if err != nil || len(rows) == 0 {
		return cmp.Or(err, ErrChanged)
	}
	return hint.Errorf("correct the row or delete it, and start walferry again: no dead letter can be made of it",
		"Postgres cannot send the row of table %s with tableoid %s and ctid '%s' (SQLSTATE %s)", c.SQLName(), rows[0][0], rows[0][1], sqlState(cause))
}

// spare returns empty values, with the memory of earlier ones if there are any.
func (p *Poller) spare() *values {
	select {
	case v := <-p.used:
		return &values{data: v.data[:0], ends: v.ends[:0]}
	default:
		return &values{data: []byte{}} // so that no empty value is nil
	}
}

func (p *Poller) recycle(b *batch) {
	if cap(b.values.data) <= 4*batchBytes {
		select {
		case p.used <- b.values:
		default:
		}
	}
	b.values = nil
}

// newCursors starts with small batches, because the size of the rows is not known.
func newCursors(d *Database, progress Progress) (cursors []cursor) {
	for i, t := range d.Tables {
		p := progress[t.Name()]
		cursors = append(cursors, cursor{Table: t, index: i, limit: min(16, d.Batch), place: p, resumed: p.Next != ""})
	}
	return cursors
}
