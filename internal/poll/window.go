package poll

import (
	"context"
	"fmt"
	"maps"
)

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
