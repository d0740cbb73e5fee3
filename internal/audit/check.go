package audit

import "cmp"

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

// emptied reports whether the table certainly has no row of the period.
func (p *periodCheck) emptied() bool { return p.scanned && p.found.rows == 0 && !p.waiting }

// unsentGone reports whether the period has an alarm, but none of the unsent rows any more.
func (p *periodCheck) unsentGone() bool {
	hasAlarm := p.unsent > 0
	compared := p.scanned && !p.waiting
	noSurplus := p.emptied() || p.idsAgree()
	return hasAlarm && compared && noSurplus
}

// correct applies what a repair has seen and published of a period's rows.
func (p *periodCheck) correct(seen period, published sum) {
	sawAll := p.scanned && !p.busy && p.found == seen.sum
	onlyUnsent := p.has(changed) && p.unsent > 0 && p.difference() == published
	switch {
	case seen.rows == 0: // the repair has learned nothing about the period
	case seen.has(doubted): // a row is still owed, so the period is not accounted for
		p.addToCorrection(published)
		if p.has(altered) && p.suspected != 0 { // the alarm of another period holds its rows, and may end now
			p.unsent = max(p.unsent, 1)
		}
	case sawAll && onlyUnsent: // consumers still have the former content of the changed rows
		p.accountFor()
		p.flags |= changed
	case sawAll:
		p.accountFor()
	default: // rows have come or gone since the command's snapshot, or it has left some alone
		p.addToCorrection(published)
		if !p.scanned || !p.agrees() {
			p.excuse()
		}
		p.endAlarm()
	}
	if p.unsentGone() {
		p.endAlarm()
	}
}

// excuse ends the alarm of a period whose rows are accounted for, but whose difference is not known exactly.
func (p *periodCheck) excuse() {
	p.endAlarm()
	p.flags |= inexact
}

func (p *periodCheck) endAlarm() {
	p.unsent = 0
	p.suspected = 0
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

// newSearch returns nil unless the period has more rows than its totals, and each row among these is accounted for.
// That is not so once a difference was accepted as unknown: the correction may have unsent rows. All releases keep that
// flag until the period is empty, equals what the bridge has counted, or is repaired or settled as a whole.
func (p *periodCheck) newSearch() *search {
	hasMoreRows := p.state() == Surplus && p.difference().rows > 0
	if !hasMoreRows || p.has(unknown|inexact|retired) {
		return nil
	}
	s := &search{expected: p.expected(), difference: p.difference(), others: Verified}
	if p.has(changed) {
		s.others = Changed
	}
	return s
}

func (p *periodCheck) state() PeriodState {
	isSuspected := p.suspected != 0
	ownCountTells := p.scanned && !p.has(altered) // altered periods are counted together
	mayHaveSurplus := isSuspected && (!ownCountTells || p.surplus() > 0)
	matches := p.scanned && p.agrees()
	canProve := !p.has(unknown) && p.From != undated
	switch {
	case p.unsentGone():
		return FormerSurplus
	case p.unsent > 0, mayHaveSurplus:
		return Surplus
	case !matches, !canProve:
		return Unknown
	case p.has(changed):
		return Changed
	}
	return Verified
}
