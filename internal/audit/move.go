package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Move compares the rows on a new server with the totals that were counted on the former one. It finds a table's
// totals by its name, and uses no OID, transaction ID or LSN. Its methods for rows also work on a nil *Move.
type Move struct {
	key string // of the checkpoint

	totals      map[Key]*Totals
	corrections map[Key]*Totals

	// tables has the tables that were compared, by schema.table.
	tables map[string]*MovedTable
}

// NewMove reads what is stored beside the checkpoint of the former server. Totals that cannot be read prove nothing.
func NewMove(values state.Values, key string) *Move {
	counts, _ := StoredCounts(values, key) // it is empty after an error

	return &Move{
		key:         key,
		totals:      counts.Totals,
		corrections: parseCorrections(state.CorrectionsKey.In(values, key)),
		tables:      map[string]*MovedTable{},
	}
}

// Doubts are what other evidence says against the totals of a table.
type Doubts struct {
	// Lost, if not "", says why counted events may not have arrived. The totals then prove nothing.
	Lost string

	// Attached says that a new event may have the id of a counted row: see delivery.Facts.Attached.
	Attached bool
}

// MovedTable is the result of comparing one table after a move.
type MovedTable struct {
	// Unproven, if not "", says why the totals prove the delivery of no row.
	Unproven string

	scanner
	periods []movedPeriod
}

// Compare reads a table once, and the periods with exactly one row too many again. conn must be in the transaction
// whose rows are published. onRow is called for each row of the first read.
func (m *Move) Compare(ctx context.Context, conn *pgx.Conn, t *Table, doubts Doubts, onRow func()) (_ *MovedTable, err error) {
	moved := &MovedTable{Unproven: doubts.Lost, scanner: scanner{Table: t, conn: conn}}
	if moved.catalog, err = t.describe(ctx, conn); err != nil {
		return nil, err
	}

	key := KeyOf(t.String())
	totals := m.totals[key]
	if obstacle := t.obstacle(&moved.catalog, false); obstacle != nil {
		return &MovedTable{Unproven: "it cannot be audited: " + obstacle.Reason}, nil
	}
	if !totals.Fit(t) {
		return &MovedTable{Unproven: "the audit has no checksums of it that fit this configuration"}, nil
	}

	// The corrections of earlier totals have only alarms to pass on.
	var corrections periods
	if c := m.corrections[key]; c != nil {
		corrections = c.periods
		if c.id != totals.id {
			corrections = corrections.alarms()
		}
	}

	err = moved.compare(ctx, totals.periods, corrections, doubts, onRow)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && !conn.IsClosed() {
		// The read that publishes the rows explains the error, or gets around it.
		return &MovedTable{Unproven: "Postgres did not send all of its rows (SQLSTATE " + refused.Code + ")"}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("compare table %s with its checksums: %w", t.relation(), err)
	}

	m.tables[t.String()] = moved
	return moved, nil
}

func (t *MovedTable) compare(ctx context.Context, counted, corrections periods, doubts Doubts, onRow func()) error {
	found := commonPeriods(counted, corrections).withGaps()
	err := t.read(ctx, "true", func(row period) {
		onRow()
		found.add(row)
	})
	if err != nil {
		return err
	}

	t.judge(counted, corrections, found, doubts)

	searched := t.runs(func(p *movedPeriod) bool { return p.search != nil })
	if len(searched) == 0 {
		return nil
	}
	return t.read(ctx, t.inRuns(searched), t.offer)
}

// read visits the rows that meet a condition. After an error of Postgres, the transaction can continue.
func (t *MovedTable) read(ctx context.Context, condition string, visit func(row period)) error {
	sql := "savepoint walferry_move;" + table.Lock(t.relation()) +
		"/* walferry:moved */ select " + t.selected("") + t.from() + " where " + condition + "; release walferry_move"

	err := t.each(ctx, sql, visit)
	if err != nil {
		_, _ = t.conn.Exec(ctx, "rollback to walferry_move") // if it fails, so does the next statement
	}
	return err
}

// period returns the period of a minute. The periods have no gaps.
func (t *MovedTable) period(at Minute) *movedPeriod {
	i, _ := slices.BinarySearchFunc(t.periods, at, func(p movedPeriod, at Minute) int { return int(p.To - 1 - at) })
	return &t.periods[i]
}

// inRuns returns an SQL condition that selects the dated rows of a result of runs.
func (t *MovedTable) inRuns(runs periods) string {
	either := []string{"false"}
	for _, run := range runs {
		either = append(either, t.within(run.Span))
	}
	return strings.Join(either, " or ")
}

// runs joins the chosen periods that have rows, as long as no other row lies between them. Each counts its
// unproven rows.
func (t *MovedTable) runs(chosen func(*movedPeriod) bool) (runs periods) {
	continues := false
	for i := range t.periods {
		p := &t.periods[i]
		rows := period{Span: p.Span, sum: sum{rows: p.unproven()}}

		switch {
		case p.found.rows == 0:
		case !chosen(p):
			continues = false
		case continues:
			runs[len(runs)-1] = runs[len(runs)-1].merged(rows)
		default:
			runs = append(runs, rows)
			continues = true
		}
	}
	return runs
}

// UnverifiedSQL returns an SQL condition on the alias t that selects at least the rows for which Move.Verifies is
// false. It returns "" for all rows.
func (t *MovedTable) UnverifiedSQL() string {
	// SQL may find a time in a text that is no UUID.
	hasUndated := len(t.periods) > 0 && t.periods[0].found.rows > 0
	if t.Unproven != "" || hasUndated {
		return ""
	}
	return t.inRuns(t.runs(func(p *movedPeriod) bool { return p.agreement != Agrees }))
}

// CountedRows returns for how many rows Move.Counted is true.
func (t *MovedTable) CountedRows() (n int64) {
	for i := range t.periods {
		n += t.periods[i].found.rows - t.periods[i].unproven()
	}
	return n
}

// Rows returns the rows that may be missing in the periods with an Agreement. Adjacent periods are joined.
func (t *MovedTable) Rows(a Agreement) (all []Rows) {
	for _, run := range t.runs(func(p *movedPeriod) bool { return p.result() == a }) {
		all = append(all, run.listed(t.Table, run.rows))
	}
	return all
}

// Verifies reports whether the whole period of a row agrees with the totals.
func (m *Move) Verifies(row *table.Row) bool {
	t := m.tableOf(row)
	return t != nil && t.period(t.minute(&row.Event)).agreement == Agrees
}

// Counted reports whether the totals show that a row was sent, ignored, or made a dead letter.
func (m *Move) Counted(row *table.Row) bool {
	t := m.tableOf(row)
	return t != nil && t.counted(t.Row(&row.Event))
}

// tableOf returns nil unless the totals may say something of a row.
func (m *Move) tableOf(row *table.Row) *MovedTable {
	if m == nil || row.Unsent {
		return nil
	}
	return m.tables[row.Table()]
}

// AddVerified adds to f the rows for which Verifies is true.
func (m *Move) AddVerified(f *Findings) {
	for i, t := range f.tables {
		moved := m.tables[t.String()]
		if moved == nil {
			continue
		}

		for _, p := range moved.periods {
			if p.agreement == Agrees && p.found.rows > 0 {
				f.add(&f.found[i].seen, period{Span: p.Span, sum: p.found})
			}
		}
	}
}

// Values returns what replaces the corrections once each row is accounted for, and the totals begin anew. Only the
// alarms stay whose rows are gone, or whose table was not compared.
func (m *Move) Values() state.Values {
	if m.corrections == nil { // the next audit sets an unreadable value aside
		return nil
	}

	compared := map[Key]*MovedTable{}
	for name, t := range m.tables {
		compared[KeyOf(name)] = t
	}

	remaining := map[Key]*Totals{}
	for key, c := range m.corrections {
		t := compared[key]
		ended := func(alarm period) bool {
			return t != nil && c.method == t.ageColumnHash() && !t.period(alarm.From).unsentGone()
		}

		// The new corrections have no OID, because another table may have the former one now.
		if alarms := slices.DeleteFunc(c.periods.alarms(), ended); len(alarms) > 0 {
			remaining[key] = &Totals{id: c.id, method: c.method, periods: alarms}
		}
	}

	if len(remaining) == 0 {
		return state.Values{state.CorrectionsKey.Of(m.key): nil, state.AuditKey.Of(m.key): nil}
	}
	return state.Values{state.CorrectionsKey.Of(m.key): encodeCorrections(remaining)}
}
