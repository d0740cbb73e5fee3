package audit

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A running bridge compares large tables in slices, from the oldest period on, and does its other work in between. A
// slice is an ordinary comparison of whole periods. So it becomes one of the whole table if a period differs, or if any
// period has an alarm or a suspicion.

// Job is what a running bridge asks of an audit.
type Job uint8

// The jobs. If the tables are too small for slices, each but Recent compares all rows.
const (
	AfterStart Job = iota // like Recent, which must not wait for a pass
	Recent                // the rows that have been written since the last audit
	Slice                 // the next slice, if a pass is under way or due
	AfterLoss             // the first slice of a new pass
)

// sliceRows is the number of rows after which a slice takes no further period.
const sliceRows = 100_000

// Next says when a running bridge should ask for a Slice.
type Next struct {
	// Sliced is false if the tables are too small for slices. The bridge then chooses the time.
	Sliced bool
	// In is 0 while a pass is under way.
	In time.Duration
}

// Do is Compare for the ages that a job needs.
func (a *Audit) Do(ctx context.Context, job Job) (next Next, err error) {
	switch {
	case job != Recent && !a.needsSlices():
		err = a.Compare(ctx, Always())
	case job == Recent, job == AfterStart:
		err = a.compareRecent(ctx)
	default:
		if job == AfterLoss || a.pass.dueIn(a.now) == 0 {
			a.pass.begin(a.now, job == AfterLoss)
		}
		err = a.compareSlice(ctx)
	}
	if err != nil {
		return next, err
	}
	next.Sliced = a.needsSlices()
	if !slices.ContainsFunc(a.results, func(r *Result) bool { return r.usable() && !a.position(r).done() }) {
		next.In = a.pass.dueIn(a.clock())
	}
	return next, nil
}

// needsSlices reports whether the tables that can be read in slices have more rows than one slice, by their totals.
func (a *Audit) needsSlices() bool {
	var rows int64
	for _, r := range a.results {
		if !r.hasRanges() {
			continue
		}
		for _, p := range a.expected(r) {
			rows += p.found.rows
		}
	}
	return rows > sliceRows
}

// expected returns the checks that a table has if it agrees with its totals.
func (a *Audit) expected(r *Result) periodChecks {
	totals := a.counts.Totals[r.key]
	if totals == nil {
		return nil
	}
	var corrections periods
	if totals.id == r.corrections.id {
		corrections = r.checks.corrections()
	}
	return newChecks(corrections, totals.periods, totals.periods, nil, Span{})
}

// compareSlice takes at least one period of each table that the pass has not finished, so that a table whose comparison
// keeps failing does not hold up the others.
func (a *Audit) compareSlice(ctx context.Context) error {
	var unfinished int64
	for _, r := range a.results {
		if !a.position(r).done() {
			unfinished++
		}
	}
	ages := func(r *Result) Span { return a.nextSlice(r, sliceRows/max(unfinished, 1)) }
	read := func(list []*comparison) error {
		for _, c := range list {
			if err := c.noteScanError(a.widenForUndated(ctx, c)); err != nil {
				return err
			}
		}
		return a.findDifferences(ctx, list)
	}
	if err := a.attempt(ctx, ages, read, a.judge); err != nil {
		return err
	}
	a.advance(true)
	return nil
}

// nextSlice returns the ages of a table's next slice. Slices adjoin, because an unsent row may lie between two periods.
func (a *Audit) nextSlice(r *Result, limit int64) Span {
	at := a.position(r)
	switch {
	case at.done():
		return Span{}
	case !r.hasRanges():
		return Always()
	}
	var rows int64
	for _, p := range a.expected(r) {
		if rows > 0 && rows >= limit {
			return Span{From: at.next, To: p.From}
		}
		if p.To > at.next {
			rows += p.found.rows
		}
	}
	if at.next == 0 {
		return Always()
	}
	return Span{From: at.next, To: lastMinute + 1}
}

// widenForUndated turns the first slice of a table into a comparison of all rows, unless the index has the expected
// number of rows without a time. No slice has such rows. They are never verified, but the Report counts them.
func (a *Audit) widenForUndated(ctx context.Context, c *comparison) error {
	if c.ages.From != 0 {
		return nil
	}
	var expected int64
	oldest := MinuteOf(a.now)
	for _, p := range a.expected(c.Result) {
		if p.From == undated {
			expected = p.found.rows
		} else if p.found.rows > 0 {
			oldest = min(oldest, p.From)
		}
	}
	age := c.column(c.age)
	ranges := []string{age + " is null"}
	if !c.hasTimeColumn() { // a random UUID hardly ever sorts among the table's UUIDv7
		ranges = append(ranges, age+" < "+c.bound(oldest), age+" >= "+c.bound(MinuteOf(a.now)+1))
	}
	var probes []string
	for _, condition := range ranges {
		probes = append(probes, fmt.Sprintf("(select %s%s where %s limit %d)", age, c.from(), condition, sliceRows))
	}
	sql := fmt.Sprintf("/* walferry:undated */ select count(*) = %d from (%s) as t where (%s) is not true",
		expected, strings.Join(probes, " union all "), c.within(Always()))
	results, err := c.conn.PgConn().Exec(ctx, c.begin()+sql).ReadAll()
	if err != nil {
		return err
	}
	if agrees := string(results[len(results)-1].Rows[0][0]) == "t"; !agrees {
		c.ages = Always()
	}
	return nil
}
