package poll

import (
	"context"
	"fmt"
	"maps"
)

// readWindow reads the next rows of the open window, or of a new one.
func (r *reader) readWindow(ctx context.Context, c *cursor, b *batch) (more bool, err error) {
	p, order := &c.place, column(c.order())
	for open := c.rows > 0; !open; {
		if open, err = r.openWindow(ctx, c); err != nil {
			return false, err
		}
	}
	if c.rows > 0 {
		// A small window is found by its transaction IDs, and sorted. A large one would be sorted again for each batch, so it is read along the
		// order column.
		plan, where := "", c.At(*p).inWindow(literal(p.Next)+"::pg_snapshot")+fmt.Sprintf(" and %s + 0::bigint >= %d order by %[1]s + 0::bigint", order, c.first)
		if c.rows > int64(r.db.Batch) || !p.covers(p.NextParts) {
			plan = alongIndex
			where = fmt.Sprintf("%s and (%s and %s) is true and %s between %d and %d order by %[4]s",
				c.xid().visible(literal(p.Next)), c.At(*p).undone(), c.At(*p).inWindowParts(), order, c.first, c.last)
		}
		if more, err = r.fetch(ctx, c, b, plan, "t.xmin, "+order, " from "+c.from()+" where "+where); err != nil {
			return false, err
		}
	}
	b.window = *p
	if n := len(b.rows); n > 0 {
		p.After = b.rows[n-1].place
		more, c.first = more && p.After < c.last, p.After+1
	}
	if more {
		return true, nil
	}
	b.closes, more = true, c.resumed || c.rows >= int64(r.db.Batch)
	p.closeWindow()
	c.rows = 0
	return more, nil
}

// openWindow takes a snapshot, unless an earlier session has left one, and measures the rest of the window that ends there. If the table has other
// parts than before, it only adopts those, and opens no window.
func (r *reader) openWindow(ctx context.Context, c *cursor) (opened bool, err error) {
	p, order := c.place, column(c.order())
	resumes, next, after := p.Next != "", "pg_current_snapshot()", ""
	if resumes {
		next, after = literal(p.Next)+"::pg_snapshot", fmt.Sprintf(" and %s + 0::bigint > %d", order, p.After)
	} else {
		p.NextParts = c.parts
	}
	rows, err := c.query(ctx, r.conn, "", fmt.Sprintf("select %s, %s::regclass::oid = %d, %s, %s, count(*), min(%s), max(%[6]s) from %s where %s%s",
		r.held, literal(c.SQLName()), c.OID, c.partsSQL(), next, order, c.from(), c.At(p).inWindow(next), after))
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
