package audit

import "slices"

// periodChecks has the checks of one table, sorted by age. Their periods do not overlap.
type periodChecks []periodCheck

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

// corrections returns what is to be stored of the periods.
func (checks periodChecks) corrections() (ps periods) {
	for _, p := range checks {
		if p.period != (period{Span: p.Span}) {
			ps = append(ps, p.period)
		}
	}
	return ps
}

// circumstances are the facts about a table that may explain a difference.
type circumstances struct {
	// now is when the audit began, by Postgres' clock.
	now Minute
	// skips is true if the source leaves some rows out on purpose, so that a surplus is normal.
	skips bool
	// timeColumn is true if a column other than the id tells the age of a row. An UPDATE can then move a row to another
	// period than the one in which it was counted.
	timeColumn bool
	// updated is true if rows may have been updated.
	updated bool
}

// judge draws the conclusions from a comparison: it updates the corrections and notes of the periods.
func (checks periodChecks) judge(c circumstances) {
	o := checks.overview(c)
	var byCount []*periodCheck
	for i := range checks {
		switch p := &checks[i]; {
		case !p.scanned:
		case p.has(altered) && !p.idsAgree() && !o.onlyMoved(p):
			byCount = append(byCount, p)
		default:
			p.judge(o)
		}
	}
	o.judgeByCount(byCount)
}

func (checks periodChecks) overview(c circumstances) overview {
	o := overview{circumstances: c}
	var all, quiet sum
	var countedDated, countedUndated bool
	for i := range checks {
		p := &checks[i]
		if p.counted.rows > 0 {
			countedDated = countedDated || p.From != undated
			countedUndated = countedUndated || p.From == undated
		}
		if p.idsAgree() {
			continue
		}
		o.differing++
		all = all.plus(p.difference())
		if !p.busy {
			quiet = quiet.plus(p.difference())
		}
		if p.stillFilling() {
			o.filling = append(o.filling, p.Span)
		}
	}
	o.allCancel = all.sameIDs()
	o.quietCancel = quiet.sameIDs()
	o.movedAndChanged = quiet.content != 0
	if o.allCancel {
		o.movedAndChanged = all.content != 0
	}
	o.noneDated = c.timeColumn && countedUndated && !countedDated
	return o
}

// followAlarms passes an alarm on to each period with a surplus, if the unsent rows may be there now. Otherwise that
// surplus could be accepted as unknown. The rows may have moved if they have left the period of their alarm, or if
// columnChanged says that another column now tells their age.
func (checks periodChecks) followAlarms(columnChanged bool) {
	if !columnChanged && !slices.ContainsFunc(checks, func(p periodCheck) bool { return p.unsentGone() }) {
		return
	}
	passedOn := false
	for i := range checks {
		if p := &checks[i]; p.surplus() > 0 && p.From != undated {
			p.unsent = max(p.unsent, 1)
			passedOn = true
		}
	}
	for i := range checks {
		if p := &checks[i]; columnChanged && passedOn && p.unsentGone() { // the period was one of the former column
			p.unsent = 0
		}
	}
}

func (checks periodChecks) states() []periodResult {
	all := make([]periodResult, len(checks))
	for i := range checks {
		p := &checks[i]
		all[i] = periodResult{
			Span:           p.Span,
			state:          p.state(),
			changed:        p.has(changed),
			unsent:         p.unsent,
			changeAccepted: p.sameIDs() && p.content != 0, // p.sum is the correction
			search:         p.newSearch(),
		}
		if p.scanned {
			all[i].unsent = min(p.unsent, p.surplus())
		}
	}
	return all
}
