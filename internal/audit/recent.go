package audit

import (
	"context"
	"time"
)

const (
	// lateCommits is how far an audit of recent rows always reaches back into the time that is verified.
	lateCommits = time.Minute
	// lateRows is how far it reaches back for rows that the bridge has counted since. Older ones wait for a pass.
	lateRows = time.Hour
	// fewRowsAhead is how many rows may be dated in the future without showing that writers are east of UTC.
	fewRowsAhead = 10_000
)

// The largest offsets of time zones.
const (
	MaxBehindUTC  = 12 * time.Hour
	MaxAheadOfUTC = 14 * time.Hour
)

// compareRecent compares the rows that have been written since the last audit.
func (a *Audit) compareRecent(ctx context.Context) error {
	reached := a.pass.Recent
	if verified := StoredReport(a.values, a.options.Key).VerifiedUpTo; verified.After(reached) { // by an earlier release
		reached = verified
	}
	if reached.IsZero() || reached.After(a.now) {
		reached = a.now
	}
	err := a.CompareEach(ctx, func(r *Result) Span {
		mayHaveLocalTimes := r.catalog.OID != 0 && r.ageColumn(&r.catalog).Output == "timestamp_out"
		switch {
		case !mayHaveLocalTimes:
			return a.recentByClock(r, reached)
		case a.rowsAhead(r) > fewRowsAhead: // by the clock, each audit would read the rows of hours
			return a.recentByTotals(r, reached)
		}
		return a.recentByTotals(r, reached).With(a.recentByClock(r, reached))
	})
	a.current = err == nil // even if all ages are ahead of the clock
	return err
}

// recentByClock returns the ages of the rows that were written after a time.
func (a *Audit) recentByClock(r *Result, reached time.Time) Span {
	late := Since(reached.Add(-lateRows))
	ages := Since(reached.Add(-lateCommits))
	for _, p := range a.expected(r) {
		if late.contains(p.Span) && a.hasNewRows(r, p) {
			ages = ages.With(p.Span)
		}
	}
	return ages
}

// recentByTotals is recentByClock for a column without a time zone. Each writer chooses its own zone, so only the
// totals show which ages new rows have. An unsent row is in no period, so the ages begin where the compared rows end.
func (a *Audit) recentByTotals(r *Result, reached time.Time) Span {
	inAnyZone := Span{From: MinuteOf(reached.Add(-MaxBehindUTC - lateRows)), To: MinuteOf(a.now.Add(MaxAheadOfUTC)) + 1}
	comparedUpTo := inAnyZone.From
	for _, p := range a.expected(r) {
		if !inAnyZone.overlaps(p.Span) {
			continue
		}
		if a.hasNewRows(r, p) {
			newestCompared := comparedUpTo - 1
			return Since(newestCompared.Time().Add(-lateCommits))
		}
		comparedUpTo = p.To
	}
	return Since(comparedUpTo.Time())
}

// rowsAhead returns how many rows are dated after the present minute, by the totals.
func (a *Audit) rowsAhead(r *Result) (rows int64) {
	for _, p := range a.expected(r) {
		if p.From > MinuteOf(a.now) {
			rows += p.found.rows
		}
	}
	return rows
}

// hasNewRows reports whether the bridge has counted rows of a period since that was compared. Before the first pass has
// ended, old rows would look new too.
func (a *Audit) hasNewRows(r *Result, p periodCheck) bool {
	return !a.pass.Ended.IsZero() && a.position(r).uncompared(p) > 0
}
