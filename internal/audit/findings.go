package audit

import (
	"context"
	"errors"
	"slices"

	"github.com/walferry/walferry/internal/table"
)

// Findings are what a command has learned by looking at each row of some periods. A nil *Findings notes nothing.
type Findings struct {
	tables []*Table // by decode.Event.Source
	found  []tableFindings
	index  map[Key]int
}

// tableFindings are the Findings of one table.
type tableFindings struct {
	// seen has the sums of all rows that the command has looked at.
	seen periods
	// published has the sums of the rows that the command has sent. The bridge does not count these.
	published periods
	// planned counts the rows that the command is about to send.
	planned periods
	// leftOut has the ages of the rows that are in the table, but in no totals.
	leftOut Span
}

// NewFindings returns empty findings for the tables that a command reads.
func NewFindings(tables []*Table) *Findings {
	f := &Findings{tables: tables, found: make([]tableFindings, len(tables)), index: map[Key]int{}}
	for i, t := range tables {
		f.index[KeyOf(t.String())] = i
	}
	return f
}

func (f *Findings) of(key Key) tableFindings {
	if i, ok := f.index[key]; ok {
		return f.found[i]
	}
	return tableFindings{}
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

// Unsee takes a row out of those that were seen, because the bridge will count it.
func (f *Findings) Unsee(row *table.Row) {
	if f != nil && !row.Unsent {
		r := f.tables[row.Event.Source].Row(&row.Event)
		f.add(&f.found[row.Event.Source].seen, r.period().negated())
	}
}

// LeaveOut takes the place of See for a row that must not be counted, and is not unsent either.
func (f *Findings) LeaveOut(row *table.Row) {
	if f != nil && !row.Unsent {
		found := &f.found[row.Event.Source]
		found.leftOut = found.leftOut.With(f.tables[row.Event.Source].Around(&row.Event))
	}
}

// Doubt notes that a row of a table and a minute is not accounted for.
func (f *Findings) Doubt(source int, at Minute) {
	if f != nil {
		f.add(&f.found[source].seen, period{Span: at.span(), notes: notes{flags: doubted}})
	}
}

// Plan notes that the command is about to publish a row of a table and a minute.
func (f *Findings) Plan(source int, at Minute) {
	if f != nil && at >= undated {
		f.add(&f.found[source].planned, period{Span: at.span(), sum: sum{rows: 1}})
	}
}

// StaysInAlarm returns how many rows remain unsent after the planned ones, in the periods whose alarm Correct would not
// end.
func (f *Findings) StaysInAlarm(states *PeriodStates) (n int64) {
	if f == nil || states == nil {
		return 0
	}
	for source, all := range states.periods {
		found := f.found[source]
		for _, p := range all {
			if seen := found.seen.in(p.Span); seen.has(doubted) {
				n += max(p.unsent-found.planned.in(p.Span).rows, 0)
			}
		}
	}
	return n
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
	return a.correct(ctx, f, func(r *Result, p *periodCheck) {
		found := f.of(r.key)
		p.correct(found.seen.in(p.Span), found.published.in(p.Span).sum)
	})
}

// Excuse is Correct for a command that runs while no bridge does, so that nothing can be compared. The command must
// have published all rows of the periods with an alarm. These, and the other periods that it has seen, become unknown.
func (a *Audit) Excuse(ctx context.Context, f *Findings) error {
	for _, r := range a.results {
		if r.Match.Unfit != nil {
			continue
		}
		for i := range r.checks {
			p := &r.checks[i]
			if p.unsent > 0 || f.of(r.key).seen.in(p.Span).rows > 0 {
				p.excuse()
			}
		}
	}
	return a.Save(ctx)
}

// Settle makes the totals agree with the tables, on a person's word.
func (a *Audit) Settle(ctx context.Context) error {
	return a.correct(ctx, NewFindings(nil), func(_ *Result, p *periodCheck) {
		if p.scanned && !p.busy {
			p.accountFor()
		} else {
			p.excuse()
		}
	})
}

// correct compares the whole tables, applies change to each period instead of judging it, and saves the result.
func (a *Audit) correct(ctx context.Context, f *Findings, change func(*Result, *periodCheck)) error {
	read := func(list []*comparison) error {
		for _, c := range list {
			c.findings = f.of(c.key)
		}
		return a.compareOnce(ctx, list)
	}
	followAlarms := func(c *comparison) { c.latest.followAlarms(c.alarmsOfOtherColumn()) }
	if err := a.attempt(ctx, func(*Result) Span { return Always() }, read, followAlarms); err != nil {
		return err
	}
	var failed error
	for _, r := range a.results {
		if r.Err != nil || r.Match.Unfit != nil {
			failed = errors.Join(failed, r.Failure())
			continue
		}
		if r.Obstacle != nil { // the next audit that can read the table takes its differences for unknown
			r.corrections.basis = Basis{}
		}
		for i := range r.checks {
			change(r, &r.checks[i])
		}
	}
	return errors.Join(failed, a.Save(ctx))
}
