package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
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

// selection is a query for the rows of a batch.
type selection struct {
	plan      string // the statements that precede it
	head      string // the first columns, which identify a row
	rest      string // its clauses from FROM on, without LIMIT
	withParts bool   // the table's Parts are read too
}

// fetched is what the transaction of a selection has found besides the rows.
type fetched struct {
	more     bool // there may be more rows
	snapshot string
	parts    Parts // nil unless the selection asks for them
}

// The columns of guardSQL after the first.
const (
	guardIntact = iota + 1
	guardSnapshot
	guardParts
)

// guardSQL returns the statement between the table's lock and the read. It divides by zero if the lease has ended, or if the name is now that
// of another table.
func (r *reader) guardSQL(c *cursor, withParts bool) string {
	parts := "null"
	if withParts {
		parts = c.partsSQL()
	}
	return fmt.Sprintf("select 1 / (%s and %s)::int as guard, %s, pg_current_snapshot(), %s",
		r.held, c.keepsName(), table.Intact(c.OID, c.partitioned()), parts)
}

// fetch runs a query for up to c.limit rows, and copies as many as fit into b.
func (r *reader) fetch(ctx context.Context, c *cursor, b *batch, s selection) (got fetched, err error) {
	columns := c.Query.Table.Columns
	selected := s.head
	heads := strings.Count(s.head, ",") + 1
	v := r.spare()
	for i, col := range columns {
		if _, exists := c.Columns[col.Name]; exists && columns.Index(col.Name) == i {
			v.columns, selected = append(v.columns, i), selected+", "+column(col.Name)
		}
	}
	b.values, v.types = v, make([]decode.Type, len(columns))
	guardSQL, _ := prepared.Statement(ctx, r.conn, r.guardSQL(c, s.withParts))
	r.rows = table.Abridger{Large: r.Large, Heads: heads}
	defer func() { r.rows.Large = table.Large{} }()
	lock := "select from " + c.from() + " limit 0;"
	read := fmt.Sprintf("; select %s%s limit %d", selected, s.rest, c.limit)
	results := r.conn.PgConn().Exec(ctx, also(reading, searchpath.OfRoleCall(r.conn))+s.plan+lock+guardSQL+read)
	var guard [][]byte
	sent := 0
	for results.NextResult() {
		switch result := results.ResultReader(); {
		case guard != nil:
			sent = r.copyRows(result, c, b, heads)
		case len(result.FieldDescriptions()) > 0 && result.FieldDescriptions()[0].Name == "guard":
			if rows := result.Read().Rows; len(rows) > 0 {
				guard = rows[0]
			}
		default:
			_, _ = result.Close() // results.Close returns the error
		}
	}
	switch err := results.Close(); {
	case guard != nil && !isTrue(guard[guardIntact]):
		return fetched{}, table.ErrRewritten
	case err == nil:
		got.more = sent == c.limit || sent > len(b.rows)
	case guard == nil && match.SQLState(pgerrcode.DivisionByZero)(err):
		return fetched{}, ErrLost
	case guard == nil || !replication.CannotSend(err):
		return fetched{}, err
	case len(b.rows) == 0:
		return fetched{}, r.unsendable(ctx, c, s.plan, "select t.tableoid, t.ctid"+s.rest+" limit 1", err)
	default: // the next query begins with the row that has failed
		got.more = true
	}
	got.snapshot = string(guard[guardSnapshot])
	if s.withParts {
		if got.parts, err = parseParts(guard[guardParts]); err != nil {
			return fetched{}, err
		}
	}
	if err := r.awaitFlush(ctx, b.rows, got.snapshot); err != nil {
		return fetched{}, err
	}
	if sent > len(b.rows) {
		c.limit = max(len(b.rows), 1)
	} else if sent == c.limit && len(v.data) < batchBytes/2 {
		c.limit = min(2*c.limit, r.db.Batch)
	}
	if len(b.rows) == 0 {
		r.recycle(b)
	}
	return got, nil
}

// copyRows copies as many rows of a result as fit into b, and returns how many the server has sent. The others are read again.
func (r *reader) copyRows(result *pgconn.ResultReader, c *cursor, b *batch, heads int) (sent int) {
	fields, v := result.FieldDescriptions(), b.values
	for i := heads; i < len(fields); i++ {
		v.types[v.columns[i-heads]] = decode.Type{OID: fields[i].DataTypeOID, Modifier: fields[i].TypeModifier}
	}
	seed := uint64(crc32.ChecksumIEEE([]byte(c.Name())))
	for ; result.NextRow(); sent++ {
		if len(v.data) >= batchBytes {
			continue
		}
		row, cut := table.CutOf(result.Values(), len(fields))
		id := parseRowID(row[:heads])
		name := id.name(row[heads:], cut, seed)
		b.add(id, name, row[heads:], cut)
	}
	return sent
}

// unsendable names the row that Postgres has failed to send. sql selects its place, and cause is an error of replication.CannotSend.
func (r *reader) unsendable(ctx context.Context, c *cursor, plan, sql string, cause error) error {
	rows, err := c.query(ctx, r.conn, plan, sql)
	if err != nil || len(rows) == 0 {
		return cmp.Or(err, ErrChanged)
	}
	refused, _ := errors.AsType[*pgconn.PgError](cause)
	advice := "correct the row or delete it, and start walferry again: no dead letter can be made of it"
	if match.InternalError(cause) {
		advice = hint.MayPass + ". Only if the log shows damaged data, " + advice
	}
	reason := fmt.Sprintf("Postgres cannot send the row of table %s with tableoid %s and ctid '%s' (SQLSTATE %s)",
		c.SQLName(), rows[0][0], rows[0][1], refused.Code)
	return &hint.Error{Reason: reason, Hint: advice, Err: source.ErrAnswered}
}

// flushWait is how long the reader leaves it to other sessions to flush the WAL. On a busy server, one of them commits meanwhile.
const flushWait = 2 * time.Millisecond

// awaitFlush returns when a crash of Postgres cannot take back the rows that were read with a snapshot. With synchronous_commit = off, a commit is
// visible before it is on disk.
func (r *reader) awaitFlush(ctx context.Context, rows []rowID, snapshot string) error {
	xmin, xmax, _ := table.SnapshotLimits(snapshot)
	if !slices.ContainsFunc(rows, func(row rowID) bool { return uint64(uint32(xmax)-row.xmin) <= xmax-r.flushedBelow }) {
		return nil
	}
	flushed, err := r.flushedByOthers(ctx)
	if err != nil {
		return err
	}
	if !flushed { // a commit of the keeper flushes all WAL before it
		r.wantsFlush.Store(true)
		wait.Wake(r.queue.acked)
		select {
		case <-r.flushed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	r.flushedBelow = xmin
	return nil
}

// flushedByOthers reports whether all WAL that exists now is flushed, at the latest after flushWait.
func (r *reader) flushedByOthers(ctx context.Context) (bool, error) {
	var written event.LSN
	for wait := flushWait; !r.withoutLSNs; wait = 0 {
		sql, _ := prepared.Statement(ctx, r.conn, "select "+r.held+", pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn()")
		rows, err := run(ctx, r.conn, sql)
		if match.Of[*pgconn.PgError](err) { // the keeper's commit flushes instead, and reports a cause that lasts
			r.withoutLSNs = match.FunctionRefused(err)
			break
		}
		if err != nil {
			return false, err
		}
		if !isTrue(rows[0][0]) {
			return false, ErrLost
		}
		insert, insertErr := event.ParseLSN(string(rows[0][1]))
		flush, err := event.ParseLSN(string(rows[0][2]))
		if err = cmp.Or(insertErr, err); err != nil {
			return false, err
		}
		written = cmp.Or(written, insert)
		if reached := replication.Reached(flush, written); reached || wait == 0 {
			return reached, nil
		}
		if err := sleep(ctx, wait, nil); err != nil {
			return false, err
		}
	}
	return false, nil
}

// readWindow reads the next rows of the open window, or of a new one.
func (r *reader) readWindow(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	expectsFew := c.small && c.place.covers(c.parts)
	c.small = false
	if expectsFew {
		more, err = r.readUnmeasured(ctx, c, b)
	} else {
		more, err = r.readMeasured(ctx, c, b)
	}
	if err != nil {
		return false, err
	}
	p := &c.place
	b.window = *p
	if n := len(b.rows); n > 0 {
		p.After = b.rows[n-1].place
		c.first = p.After + 1
	}
	if more {
		return true, nil
	}
	b.closes = true
	p.closeWindow()
	c.small = c.rows < int64(r.db.Batch)
	c.rows = 0
	return c.resumed || !c.small, nil
}

// readUnmeasured opens a window and reads its first rows in one transaction. Under a steady load, these are all of its rows.
func (r *reader) readUnmeasured(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	p := c.place
	p.NextParts = c.parts
	query := c.sorted(c.At(p).inWindow("pg_current_snapshot()"))
	query.withParts = true
	got, err := r.fetch(ctx, c, b, query)
	if err != nil {
		return false, err
	}
	if !maps.Equal(got.parts, c.parts) { // the query was made for other partitions, or the trigger has changed
		*b = batch{table: b.table, since: b.since}
		return r.readMeasured(ctx, c, b)
	}
	p.Next = got.snapshot
	c.place = p
	return got.more, nil
}

// readMeasured reads the next rows of a window whose size is known, so that it can choose the plan. A small window is sorted. A large one would
// be sorted again for each batch, so it is read along the order column.
func (r *reader) readMeasured(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	for open := c.rows > 0; !open; {
		if open, err = r.openWindow(ctx, c); err != nil {
			return false, err
		}
	}
	if c.rows == 0 {
		return false, nil
	}
	p := &c.place
	query := c.sorted(c.At(*p).inWindow(literal(p.Next)+"::pg_snapshot") + fmt.Sprintf(" and %s + 0::bigint >= %d", column(c.order()), c.first))
	if c.rows > int64(r.db.Batch) || !p.covers(p.NextParts) {
		query = c.alongOrder()
	}
	query.withParts = p.NextParts != nil && c.partitioned()
	got, err := r.fetch(ctx, c, b, query)
	if err != nil {
		return false, err
	}
	if query.withParts { // a partition that is detached now has kept its rows from this query
		p.NextParts = p.NextParts.within(got.parts)
	}
	reachedLast := len(b.rows) > 0 && b.rows[len(b.rows)-1].place >= c.last
	return got.more && !reachedLast, nil
}

// openWindow takes a snapshot, unless the window has one, and measures the rest of the window that ends there. If the table has other
// parts than before, it only adopts those, and opens no window.
func (r *reader) openWindow(ctx context.Context, c *cursor) (opened bool, err error) {
	p, order := c.place, column(c.order())
	resumes, next, after := p.Next != "", "pg_current_snapshot()", ""
	if resumes {
		next, after = literal(p.Next)+"::pg_snapshot", fmt.Sprintf(" and %s + 0::bigint > %d", order, p.After)
	} else {
		p.NextParts = c.parts
	}
	rows, err := c.query(ctx, r.conn, "", fmt.Sprintf("select %s, %s, %s, %s, count(*), min(%s), max(%[5]s) from %s where %s%s",
		r.held, c.keepsName(), c.partsSQL(), next, order, c.from(), c.At(p).inWindow(next), after))
	switch {
	case err != nil:
		return false, err
	case !isTrue(rows[0][0]):
		return false, ErrLost
	case !isTrue(rows[0][1]):
		return false, ErrChanged
	}
	found := rows[0]
	parts, err := parseParts(found[2])
	if err != nil {
		return false, err
	}
	if !resumes && !maps.Equal(parts, c.parts) {
		return false, r.adopt(ctx, c, parts)
	}
	p.Next, p.NextParts = string(found[3]), p.NextParts.within(parts)
	c.place, c.rows, c.first, c.last = p, digits(found[4]), digits(found[5]), digits(found[6])
	return true, nil
}

// adopt prepares a new window for the parts that the table has now. It forgets partitions that were dropped. Done also counts for a new partition
// that has no older row, which saves the window from reading the whole table.
func (r *reader) adopt(ctx context.Context, c *cursor, now Parts) error {
	p := &c.place
	if p.triggerChanged(now) {
		return fmt.Errorf("%w: trigger %s of table %s was disabled or created again", ErrChanged, stampTrigger, c.SQLName())
	}
	rows, err := run(ctx, r.conn, "select coalesce("+partsSQL("array(select oid from pg_catalog.pg_class where oid = any("+p.Parts.array()+"))")+", '{}')")
	if err != nil {
		return err
	}
	existing, err := parseParts(rows[0][0])
	if err != nil {
		return err
	}
	parts, detached := p.Parts.within(existing), maps.Clone(p.Detached)
	maps.DeleteFunc(detached, func(oid uint32, _ string) bool { return !existing.has(oid) })
	for oid, trigger := range now {
		if parts.has(oid) {
			continue
		}
		switch older, err := r.hasOlderRows(ctx, c, oid); {
		case err != nil:
			return err
		case older:
			r.Log.Info().Str("table", c.Name()).Uint32("partition_oid", oid).Msg("a partition was attached with rows, which are published now")
		default:
			parts[oid] = trigger
		}
	}
	p.Parts, p.Detached, c.parts = parts, detached, now
	return nil
}

// hasOlderRows reports whether a partition may have rows that Done sees. The role has rights only on the table, so the query names the partition
// by its constraint. Reading that also waits until ATTACH PARTITION has told the other sessions.
func (r *reader) hasOlderRows(ctx context.Context, c *cursor, oid uint32) (bool, error) {
	rows, err := run(ctx, r.conn, reading+fmt.Sprintf("select pg_get_partition_constraintdef(%d)", oid))
	if err != nil {
		return false, err
	}
	rows, err = c.query(ctx, r.conn, "", fmt.Sprintf("select %d::oid <> all(%s) or exists (select from %s where %s and t.tableoid = %[1]d::oid and not %[5]s)",
		oid, table.Tree(fmt.Sprint(c.OID)), c.from(), cmp.Or(string(rows[0][0]), "true"), c.xid().unseen(c.place.Done)))
	return err == nil && isTrue(rows[0][0]), err
}
