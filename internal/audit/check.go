package audit

import "slices"

// periodCheck compares the rows of one period with its totals. It agrees if found equals counted plus the correction.
type periodCheck struct {
	// period is the part that is stored for the next audit. Its sum is the correction.
	period
	// counted is what the bridge had counted once it had passed all rows that the scan could see. So a row that is in
	// found and was sent is also in counted.
	counted sum
	// found is what the scan has read from the table. If the period was not scanned, found is set to the expected sum,
	// so that there is no difference.
	found sum

	// scanned is true if the scan has read the whole period. Otherwise its agreement proves nothing.
	scanned bool
	// waiting is true if the period has polled rows that are not delivered yet. They are not in found.
	waiting bool
	// busy is true if counted may have rows that the scan could not see: the bridge has counted them during the scan,
	// or before they were visible. A surplus is then still real, but a lack of rows means nothing.
	busy bool
	// repeated is true if a second comparison has found the same difference, or a surplus again.
	repeated bool
}

// periodChecks has the checks of one table, sorted by age. Their periods do not overlap.
type periodChecks []periodCheck

// newChecks compares what a scan of some ages has found with the totals from before and after the scan. The periods of
// the result are wide enough that each period of any argument, including more, lies within one of them.
func newChecks(corrections, before, after, found periods, ages Span, more ...periods) (checks periodChecks) {
	for _, common := range commonPeriods(append(more, corrections, before, after, found)...) {
		span := common.Span
		p := periodCheck{period: corrections.in(span), counted: after.in(span).sum, scanned: ages.contains(span)}
		p.busy = p.counted != before.in(span).sum
		p.found = p.expected()
		if p.scanned {
			inTable := found.in(span)
			p.found = inTable.sum
			p.waiting = inTable.has(undelivered)
		}
		checks = append(checks, p)
	}
	return checks
}

// unscannedChecks returns the checks of a table that was not compared. They only carry its corrections and alarms.
func unscannedChecks(corrections periods) periodChecks {
	return newChecks(corrections, nil, nil, nil, Span{})
}

// expected returns what the table should have: the totals and their correction.
func (p *periodCheck) expected() sum { return p.counted.plus(p.sum) }

func (p *periodCheck) addToCorrection(rows sum) { p.sum = p.plus(rows) }

func (p *periodCheck) difference() sum { return p.found.minus(p.expected()) }

func (p *periodCheck) agrees() bool { return p.difference() == sum{} }

// idsAgree reports whether the table has the rows that were counted, perhaps with other content.
func (p *periodCheck) idsAgree() bool { return p.difference().sameIDs() }

// stillFilling reports whether the period still gets rows, so that it cannot be judged yet.
func (p *periodCheck) stillFilling() bool { return p.busy && !p.agrees() && p.From != undated }

// surplus returns how many rows of the table cannot be among the counted ones, at least.
func (p *periodCheck) surplus() int64 {
	d := p.difference()
	if d.rows == 0 && d.ids != 0 { // the number is the same, so at least one row has replaced another
		return 1
	}
	return max(d.rows, 0)
}

// questionable reports whether the period has a difference that new rows do not explain.
func (p *periodCheck) questionable() bool { return !p.agrees() && (!p.busy || p.surplus() > 0) }

// questionable returns a Span that contains the questionable periods.
func (checks periodChecks) questionable() (ages Span) {
	for i := range checks {
		if checks[i].questionable() {
			ages = ages.With(checks[i].Span)
		}
	}
	return ages
}

// confirm notes the differences that a later comparison has found too.
func (checks periodChecks) confirm(later periodChecks) {
	for i := range checks {
		p := &checks[i]
		p.repeated = slices.ContainsFunc(later, func(o periodCheck) bool {
			if o.Span != p.Span || !o.scanned {
				return false
			}
			sameDifference := o.difference() == p.difference()
			bothHaveSurplus := o.surplus() > 0 && p.surplus() > 0
			return sameDifference || bothHaveSurplus
		})
	}
}

// flag sets a flag in the periods that overlap the ages.
func (checks periodChecks) flag(f flags, ages Span) {
	for i := range checks {
		if checks[i].overlaps(ages) {
			checks[i].flags |= f
		}
	}
}

// emptied reports whether the table certainly has no row of the period.
func (p *periodCheck) emptied() bool { return p.scanned && p.found.rows == 0 && !p.waiting }

// unsentGone reports whether the period has an alarm, but none of the unsent rows any more.
func (p *periodCheck) unsentGone() bool {
	hasAlarm := p.unsent > 0
	compared := p.scanned && !p.waiting
	noSurplus := p.emptied() || p.idsAgree()
	return hasAlarm && compared && noSurplus
}

// corrections returns what is to be stored of the periods.
func (checks periodChecks) corrections() (ps periods) {
	for _, p := range checks {
		if p.period != (period{Span: p.Span}) {
			ps = append(ps, p.period)
		}
	}
	return ps
}
