package poll

import (
	"encoding/hex"
	"fmt"
	"sync/atomic"

	"github.com/walferry/walferry/internal/audit"
)

// Counted is the part of a Place that has the totals of the audit. They commit with the progress, so they have exactly the rows that it covers.
// A version that keeps no totals drops them with its first write.
type Counted struct {
	Totals []byte `json:"totals,omitempty"`
	// Unmarked has, in hex, the rows among Totals that the mark of the same transaction has left out. Only Postgres knows them at that time.
	Unmarked string `json:"unmarked,omitempty"`
}

// parse returns the totals, or nil if there are none that can be read.
func (c Counted) parse() *audit.Totals {
	totals, err := audit.ParseTotals(c.Totals)
	stored, hexErr := hex.DecodeString(c.Unmarked)
	rows, rowsErr := audit.ParseRows(stored)
	if err != nil || hexErr != nil || rowsErr != nil {
		return nil
	}
	for _, r := range rows {
		totals.Remove(r)
	}
	return totals
}

// counter keeps the totals of one table during a session. A nil *counter counts nothing. Its methods belong to the keeper.
type counter struct {
	table     *audit.Table
	totals    *audit.Totals
	limit     int         // of periods
	toMark    []audit.Row // in the order of queue.unmarked
	withdrawn atomic.Bool
}

// Each write of the progress has all totals, so they have fewer periods than those of a slot.
const periodsOfTable, periodsOfAll = 48, 480

// pass takes the acknowledged rows of b, beginning at an index.
func (c *counter) pass(b *batch, from int, marks bool) {
	switch {
	case c == nil || from == b.passed:
	case marks:
		c.toMark = append(c.toMark, b.sent[from:b.passed]...)
	default:
		for _, r := range b.sent[from:b.passed] {
			c.totals.Add(r, c.limit)
		}
	}
}

// store puts the totals into the table's Place. If marking is true, they include the rows that are to be marked.
func (c *counter) store(places Places, marking bool) {
	if c.withdrawn.Swap(false) {
		c.totals.Withdraw()
	}
	totals := c.totals
	if marking {
		totals = totals.Clone()
		for _, r := range c.toMark {
			totals.Add(r, c.limit)
		}
	}
	p := places[c.table.String()]
	p.Counted = Counted{Totals: totals.Bytes()}
	places[c.table.String()] = p
}

// unmarkedSQL returns a statement that follows the mark, and sets Counted.Unmarked if that has left rows out.
func (c *counter) unmarkedSQL(e Entry) string {
	if c == nil {
		return ""
	}
	var rows []byte
	for _, r := range c.toMark {
		rows = r.AppendTo(rows)
	}
	return fmt.Sprintf(`update walferry_poll.pollers set progress = jsonb_set(progress, array[%s, 'unmarked'], to_jsonb(unmarked))
		from (select string_agg(encode(substr('\x%x'::bytea, n::int * %d + 1, %[3]d), 'hex'), '') as unmarked
			from json_array_elements_text(current_setting('walferry.marked')::json -> 'Rest') as n) as rest
		where name = %s and unmarked is not null;`, literal(c.table.String()), rows, audit.RowBytes, literal(e.Name))
}

// marked counts the rows that a mark has changed, and keeps the locked ones for the next.
func (c *counter) marked(m marked) {
	if c == nil {
		return
	}
	rows := c.toMark
	c.toMark = nil
	for _, i := range m.Locked {
		c.toMark, rows[i] = append(c.toMark, rows[i]), audit.Row{}
	}
	var changed audit.Span // such a row is sent again, unless its writer has also marked it
	for _, i := range m.Rest {
		if m.Changed > 0 && rows[i] != (audit.Row{}) {
			changed = changed.With(rows[i].Span())
		}
		rows[i] = audit.Row{}
	}
	c.totals.NoteUncounted(changed)
	for _, r := range rows {
		c.totals.Add(r, c.limit)
	}
}
