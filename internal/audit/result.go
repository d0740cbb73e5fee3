package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Result is what an Audit has found out about one table.
type Result struct {
	scanner
	// Obstacle, if not nil, says why the table cannot be compared.
	Obstacle *Obstacle
	// Err, if not nil, says why the comparison has failed. Another attempt may succeed.
	Err error
	// Dropped says that the table was a match, and is gone. Err is then set, but is no Failure.
	Dropped bool

	key Key
	// corrections says which totals, Basis and age column the corrections belong to. It is never nil. Its periods are
	// outdated after loading: the present ones are in checks.
	corrections *Totals
	// checks is the last successful comparison. Before that, it has the stored corrections, with no period scanned.
	checks periodChecks
	// scanned has the ages that this comparison has read. It is empty if there was none.
	scanned Span
	// scanning is how long the table was read.
	scanning time.Duration
	// removed has the rows that Subtract was given. Save takes them out of the corrections.
	removed periods
}

func (r *Result) usable() bool { return r.Obstacle == nil && r.Err == nil }

// alarmsOfOtherColumn reports whether the table has alarms from when another column told the age of its rows. Their
// periods then do not say where the unsent rows are.
func (r *Result) alarmsOfOtherColumn() bool {
	hasAlarm := func(p periodCheck) bool { return p.unsent > 0 }
	return r.corrections.method != r.ageColumnHash() && slices.ContainsFunc(r.checks, hasAlarm)
}

// lostName reports whether the table is a match that has been dropped or renamed since it was found.
func (r *Result) lostName() bool { return r.Match.OID != 0 && r.Match.OID != r.catalog.OID }

// needsWholeScan reports whether periods of any age may need a new judgement.
func (r *Result) needsWholeScan(totals *Totals) bool {
	catalogChanged := r.corrections.basis != r.basis(&r.catalog)
	sentUncounted := r.corrections.edition != totals.edition
	return catalogChanged || sentUncounted || slices.ContainsFunc(r.checks, periodCheck.unresolved)
}

// restart begins the corrections of new totals, and keeps only the alarms. lost is true if these totals may have had
// corrections that can no longer be read. The next difference is then no alarm.
func (r *Result) restart(totals *Totals, lost bool) {
	r.corrections = &Totals{id: totals.id, method: r.corrections.method, basis: totals.basis}
	r.checks = unscannedChecks(r.checks.corrections().alarms())
	if lost {
		r.corrections.basis = Basis{}
	}
}

// The methods in this file serve the commands that delete or publish rows after a comparison. In their SQL, the table
// has the alias t.

// Failure returns Err with the name of the table, or nil. r may be nil.
func (r *Result) Failure() error {
	if r == nil || r.Err == nil || r.Dropped {
		return nil
	}
	return fmt.Errorf("audit table %s: %w", r.relation(), r.Err)
}

// Holds reports whether a period of the table holds its rows. r may be nil.
func (r *Result) Holds() bool {
	return slices.ContainsFunc(r.states(), func(p periodResult) bool { return p.state.Holds() })
}

// StateSQL returns an SQL expression for the PeriodState of the period of a row. It is valid for the rows that
// ComparedSQL selects. r may be nil.
func (r *Result) StateSQL() string {
	var runs []periodResult
	for _, p := range r.states() {
		if last := len(runs) - 1; last >= 0 && r.Compared() && runs[last].state == p.state {
			runs[last].To = p.To // the comparison has found no row in between
			continue
		}
		runs = append(runs, p)
	}
	var cases strings.Builder
	for _, p := range runs {
		switch {
		case p.Span == Always():
			return fmt.Sprint(p.state)
		case p.state != Unknown:
			fmt.Fprintf(&cases, "when %s then %d ", r.within(p.Span), p.state)
		}
	}
	if cases.Len() == 0 {
		return fmt.Sprint(Unknown)
	}
	return fmt.Sprintf("case %selse %d end", &cases, Unknown)
}

func (r *Result) inPeriods(chosen func(periodCheck) bool) string {
	var either []string
	for _, p := range r.checks {
		if chosen(p) {
			either = append(either, r.within(p.Span))
		}
	}
	if either == nil {
		return ""
	}
	return "(" + strings.Join(either, " or ") + ")"
}

// Compared reports whether the table was compared. r may be nil.
func (r *Result) Compared() bool { return r != nil && r.usable() }

// ComparedSQL returns an SQL condition that selects the rows for which the comparison is valid. name is the quoted name
// of a table or partition. The caller must also require that a row's transaction had ended before the comparison.
//
// The condition excludes all rows if the relation has another file than the comparison has read. It also excludes a
// period that is still filling and does not hold its rows, because new rows may hide unsent ones there.
func (r *Result) ComparedSQL(name string) string {
	var files []string
	for _, p := range r.catalog.Parts {
		files = append(files, fmt.Sprint(p.File))
	}
	filling := cmp.Or(r.inPeriods(func(p periodCheck) bool { return p.stillFilling() && !p.state().Holds() }), "false")
	return fmt.Sprintf("(select pg_catalog.pg_relation_filenode(%s) = any('{%s}')) and not %s", pg.QuoteLiteral(name), strings.Join(files, ","), filling)
}

// Removal is a set of rows that is about to be deleted.
type Removal struct {
	Rows int64
	sums periods
}

// Measure runs a statement in the open transaction of Options.Conn, and returns its rows. statement gets the columns to
// select or return.
func (r *Result) Measure(ctx context.Context, statement func(columns string) string) (Removal, error) {
	return r.measure(ctx, statement(r.selected("")))
}

// MeasureAll is Measure for the rows of a FROM clause. The Removal is valid only if all of them meet a condition.
func (r *Result) MeasureAll(ctx context.Context, from, condition string) (m Removal, allMeet bool, err error) {
	m, err = r.measure(ctx, "select "+r.selected(condition)+" "+from)
	return m, !m.sums.in(Always()).has(undelivered), err
}

func (r *Result) measure(ctx context.Context, sql string) (m Removal, err error) {
	for _, p := range r.checks { // so that no periods have to be merged
		m.sums = append(m.sums, period{Span: p.Span})
	}
	m.Rows, err = r.sum(ctx, sql, &m.sums, func() {})
	return m, err
}

// Subtract takes rows out of the totals. Call it after their deletion has committed, and then Audit.Save. r may be nil
// if m is not from Measure.
func (r *Result) Subtract(m Removal) {
	for _, p := range m.sums {
		if p.rows > 0 {
			r.removed.add(p)
		}
	}
}

// judgedUpTo returns the end of the scanned ages. But if the bridge has meanwhile merged one of their periods with one
// outside, that period was not judged, and its beginning is returned.
func (r *Result) judgedUpTo() Minute {
	for _, p := range r.checks {
		if !p.scanned && p.overlaps(r.scanned) {
			return p.From
		}
	}
	return r.scanned.To
}

// states returns the result of each period of the table. r may be nil.
func (r *Result) states() []periodResult {
	switch {
	case r == nil:
		return nil
	case r.alarmsOfOtherColumn(): // any period may have the unsent rows
		return []periodResult{{Span: Always(), state: Surplus}}
	}
	return r.checks.states()
}
