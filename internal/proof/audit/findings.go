package audit

import (
	"context"
	"errors"
	"slices"

	"github.com/walferry/walferry/internal/proof/table"
)

// Findings are what a command has learned by looking at each row of some periods. A nil *Findings notes nothing.
type Findings struct {
	tables []*Table // by decode.Event.Source
	found  []findings
	index  map[Key]int
}

type findings struct{ seen, published periods }

// NewFindings returns empty findings for the tables that a command reads.
func NewFindings(tables []*Table) *Findings {
	f := &Findings{tables: tables, found: make([]findings, len(tables)), index: map[Key]int{}}
	for i, t := range tables {
		f.index[KeyOf(t.String())] = i
	}
	return f
}

func (f *Findings) of(key Key) findings {
	if i, ok := f.index[key]; ok {
		return f.found[i]
	}
	return findings{}
}

// Compared reports whether an audit expects a row among the totals. It does, unless polling has not passed the row.
func Compared(row *table.Row) bool {
	return !slices.Contains([]byte{table.ClassPending, table.ClassHeld, table.ClassOther}, row.Class)
}

// See notes a row. It counts as accounted for, unless Doubt is called with the returned minute.
func (f *Findings) See(row *table.Row) Minute {
	if f == nil || row.Unsent || !Compared(row) {
		return undated
	}
	r := f.tables[row.Event.Source].Row(&row.Event)
	f.add(&f.found[row.Event.Source].seen, r.period())
	return r.Minute
}

// Doubt notes that a row of a table and a minute is not accounted for.
func (f *Findings) Doubt(source int, at Minute) {
	if f != nil {
		f.add(&f.found[source].seen, period{Span: at.span(), notes: notes{flags: doubted}})
	}
}

// Publish notes that the command has published a row that was missing, or has made a dead letter of it.
func (f *Findings) Publish(row *table.Row) {
	if f != nil && !row.Unsent && Compared(row) {
		f.add(&f.found[row.Event.Source].published, f.tables[row.Event.Source].Row(&row.Event).period())
	}
}

func (f *Findings) add(to *periods, p period) { to.addWithin(p, 8*periodsEach(len(f.tables))) }

// Correct makes the totals agree with what a command has found, once all that it has published is acknowledged.
func (a *Audit) Correct(ctx context.Context, f *Findings) error {
	return a.correct(ctx, f, func(r *Result, l *line) {
		found := f.of(r.key)
		l.correct(found.seen.in(l.Span), found.published.in(l.Span).sum)
	})
}

// Excuse is Correct for a command that runs while no bridge does, so that nothing can be compared. The command must have published all rows of
// the periods with an alarm. These, and the other periods that it has seen, become unknown.
func (a *Audit) Excuse(ctx context.Context, f *Findings) error {
	for _, r := range a.results {
		for i := range r.sheet {
			l := &r.sheet[i]
			if l.unsent > 0 || f.of(r.key).seen.in(l.Span).rows > 0 {
				l.excuse()
			}
		}
	}
	return a.Save(ctx)
}

// Settle makes the totals agree with the tables, on a person's word.
func (a *Audit) Settle(ctx context.Context) error {
	return a.correct(ctx, NewFindings(nil), func(_ *Result, l *line) {
		if l.scanned && !l.busy {
			l.accountFor()
		} else {
			l.excuse()
		}
	})
}

func (a *Audit) correct(ctx context.Context, f *Findings, change func(*Result, *line)) error {
	read := func(list []*comparison) error {
		for _, c := range list {
			c.findings = f.of(c.key)
		}
		return a.look(ctx, list)
	}
	if err := a.attempt(ctx, Always(), read, func(c *comparison) { c.latest.followAlarms(c.redated()) }); err != nil {
		return err
	}
	var failed error
	for _, r := range a.results {
		if r.Err != nil {
			failed = errors.Join(failed, r.Failure())
			continue
		}
		if r.Obstacle != nil { // the next audit that can read the table takes its differences for unknown
			r.corrections.basis = Basis{}
		}
		for i := range r.sheet {
			change(r, &r.sheet[i])
		}
	}
	return errors.Join(failed, a.Save(ctx))
}

// correct applies what a repair has seen and published of a line's rows.
func (l *line) correct(seen period, published sum) {
	sawAll := l.scanned && !l.busy && l.found == seen.sum
	onlyUnsent := l.has(changed) && l.unsent > 0 && l.difference() == published
	switch {
	case seen.rows == 0:
	case seen.has(doubted):
		l.sum = l.plus(published)
		if l.has(altered) && l.suspected != 0 { // the alarm of another line holds its rows, and may end now
			l.unsent = max(l.unsent, 1)
		}
	case sawAll && onlyUnsent: // consumers still have the former content of the changed rows
		l.accountFor()
		l.flags |= changed
	case sawAll:
		l.accountFor()
	default: // rows have come or gone since the command's snapshot, or it has left some alone
		l.sum = l.plus(published)
		if !l.scanned || !l.agrees() {
			l.excuse()
		}
		l.endAlarm()
	}
	if l.unsentGone() {
		l.endAlarm()
	}
}

// excuse ends the alarm of a line whose rows are accounted for, but whose difference is not known exactly.
func (l *line) excuse() {
	l.endAlarm()
	l.flags |= inexact
}

func (l *line) endAlarm() {
	l.unsent = 0
	l.suspected = 0
}
