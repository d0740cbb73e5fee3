package audit

import (
	"cmp"
	"slices"
)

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

// judge decides what the difference of a scanned period means. The first case that applies decides. If none applies,
// the difference stays until a later audit can confirm it.
func (p *periodCheck) judge(o overview) {
	confirmed := p.repeated && !p.busy
	postponed := o.postpones(p)
	switch {
	case p.unsent > 0: // only a repair or settle ends an alarm
		if p.repeated && !p.has(inexact|altered) {
			p.unsent = max(p.unsent, p.surplus())
		}
	case p.found == p.counted && !postponed:
		// The table has exactly the rows that were sent, so no earlier correction or doubt is needed any more.
		p.accountFor()
	case p.agrees():
		p.endDoubts()
	case p.idsAgree():
		// The same rows have other content.
		p.suspected = 0
		if confirmed {
			p.acceptChange()
		}
	case o.onlyMoved(p):
		p.acceptUnknown()
		if o.movedAndChanged {
			p.flags |= changed
		}
	case p.surplus() > 0 && !o.expectsSurplus(p):
		// Nothing explains these rows. The suspicion holds the period at once; the alarm needs a second comparison.
		p.suspected = cmp.Or(p.suspected, o.now)
		if p.repeated && !postponed {
			p.unsent = p.surplus()
		}
	case p.surplus() == 0 && postponed:
		// The missing rows may have moved. Their lack must stay visible, so that it can cancel a surplus elsewhere.
		p.suspected = cmp.Or(p.suspected, o.now)
	case confirmed:
		// Rows are missing, or a surplus has an explanation. Either may hide an unsent row.
		p.acceptUnknown()
	}
}

// overview is what the judgement of one period needs to know about the others.
type overview struct {
	circumstances
	// allCancel is true if the differences of all periods add up to zero in count and ids.
	allCancel bool
	// quietCancel is the same for the periods that are not busy.
	quietCancel bool
	// movedAndChanged is true if the differences that cancel leave a difference in content.
	movedAndChanged bool
	// noneDated is true if rows were counted, but none with a time, as when the publication lacks the time column.
	noneDated bool
	// differing is the number of periods that have other ids than expected.
	differing int
	// filling has those of the differing periods that still get rows, and so cannot be compared exactly yet.
	filling []Span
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

// onlyMoved reports whether the difference of a period consists of rows that were counted in other periods, or are in
// other periods now.
func (o overview) onlyMoved(p *periodCheck) bool {
	amongQuiet := o.quietCancel && !p.busy
	return o.timeColumn && (o.allCancel || amongQuiet)
}

// expectsSurplus reports whether a period may have rows that are not counted, although they are not unsent.
func (o overview) expectsSurplus(p *periodCheck) bool {
	notCounted := p.has(inexact) || o.skips
	notDated := p.From == undated || o.noneDated
	returned := p.gone != 0 && p.gone == uint32(p.difference().content)
	return notCounted || notDated || returned
}

// postpones reports whether a later audit may still find that the rows of p have only moved. That is so while a period
// is still filling that had begun when the difference of p was first found.
func (o overview) postpones(p *periodCheck) bool {
	timesMayChange := o.timeColumn && o.updated
	mayHaveMoved := timesMayChange && o.differing > 1 && !p.idsAgree()
	firstFound := cmp.Or(p.suspected, o.now)
	return mayHaveMoved && slices.ContainsFunc(o.filling, func(s Span) bool { return s.From <= firstFound })
}

// acceptUnknown adds the difference to the correction, although its rows are not accounted for. The period then proves
// nothing, but agrees again, so that the next unsent row is noticed.
func (p *periodCheck) acceptUnknown() {
	d := p.difference()
	p.addToCorrection(d)
	p.gone = 0
	if d.rows < 0 {
		p.gone = uint32(-d.content)
	}
	p.flags |= unknown
	p.flags &^= inexact | altered
	p.endDoubts()
}

// acceptChange makes the other content of the same rows a part of the correction.
func (p *periodCheck) acceptChange() {
	p.addToCorrection(p.difference())
	p.flags |= changed
	p.endDoubts()
}

// accountFor makes the period agree, because each of its rows is accounted for.
func (p *periodCheck) accountFor() {
	p.sum = p.found.minus(p.counted)
	p.gone = 0
	p.unsent = 0
	p.flags &^= unknown | changed
	p.endDoubts()
}

// endDoubts removes the notes that do not hold for a period that agrees.
func (p *periodCheck) endDoubts() {
	p.suspected = 0
	p.flags &^= retired
	if p.found.rows == 0 {
		p.flags &^= unknown | changed
	}
	if !p.waiting { // a row in flight may have been read before its column has changed
		p.flags &^= inexact | altered
	}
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
