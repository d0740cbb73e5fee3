package poll

import (
	"context"
	"encoding/hex"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/source"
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

// counted returns the totals of the Place, if it has taken the same rows for delivered as the table's configuration does.
func (r Rows) counted() Counted {
	was, is := r.place.Way, r.table.way()
	if !r.place.Polled || !r.table.is(r.place) || was == nil || was.By != is.By || was.Number != is.Number || was.Sent != is.Sent {
		return Counted{}
	}
	return r.place.Counted
}

// forgetTotals removes the totals of all tables.
func (places Places) forgetTotals() {
	for name, p := range places {
		p.Counted = Counted{}
		places[name] = p
	}
}

// Counts implements source.Source. A row is counted in the transaction that makes it look delivered, so there is nothing to wait for.
func (s Source) Counts(ctx context.Context, conn *pgx.Conn, _ source.Wait, _ bool) (audit.Counts, error) {
	counts := audit.Counts{Totals: map[audit.Key]*audit.Totals{}, Delivered: map[audit.Key]string{}}
	r, _, err := s.db.Look(ctx, conn)
	if err != nil {
		return counts, err
	}
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		rows, key := t.At(r.Places[t.Name()]), audit.KeyOf(t.Name())
		if totals := rows.counted().parse(); totals != nil {
			counts.Totals[key], counts.Delivered[key] = totals, rows.Delivered()
		}
	}
	return counts, nil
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

// Count makes the Poller keep totals. tables has an entry for each of its tables, or is nil if the audit is off.
func (p *Poller) Count(ctx context.Context, conn *pgx.Conn, tables []*audit.Table) {
	p.queue.counters = map[int]*counter{}
	for i, audited := range tables {
		if audited.Obstacle != "" {
			continue
		}
		t := &p.db.Tables[i]
		rows := t.At(p.lease.Places[t.Name()])
		totals := rows.place.parse()
		if !totals.Fit(audited) {
			totals = audit.NewTotals(audited, rows.basis(ctx, conn, audited))
		}
		p.queue.counters[i] = &counter{table: audited, totals: totals, limit: min(periodsOfTable, periodsOfAll/len(tables))}
	}
	p.lease.Places.forgetTotals() // each write adds those of the counters
}

// basis returns the Basis for new totals. It is zero if a row looks delivered already, or if that cannot be found out quickly.
func (r Rows) basis(ctx context.Context, conn *pgx.Conn, audited *audit.Table) audit.Basis {
	bases, err := audit.ReadBases(ctx, conn, audited)
	if err != nil {
		return audit.Basis{}
	}
	found, err := r.table.query(ctx, conn, "set local statement_timeout = '5s';", "select from "+r.table.from()+" where "+r.Delivered()+" limit 1")
	if err != nil || len(found) > 0 {
		return audit.Basis{}
	}
	return bases[audit.KeyOf(audited.String())]
}

// Sending notes that the present row goes to the sink, as ev or as its dead letter. Only Output.Row may call it.
func (p *Poller) Sending(ev *decode.Event) {
	if c := p.queue.counters[ev.Source]; c != nil {
		*p.sending = c.table.Row(ev)
	}
}

// WithdrawTotals makes the next write forget all that was counted.
func (p *Poller) WithdrawTotals() {
	for _, c := range p.queue.counters {
		c.withdrawn.Store(true)
	}
}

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
