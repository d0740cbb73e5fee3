package audit

// Agreement says how the rows of a period on a new server compare with the totals from the former one.
type Agreement uint8

// The values of Agreement. Only the first two prove a delivery.
const (
	// Agrees means that each row was counted.
	Agrees Agreement = iota

	// OneUnsent means that each row was counted but one, which the totals identify.
	OneUnsent

	// Uncounted means that no row of the period was counted, as for rows that are newer than the last checkpoint.
	Uncounted

	// Returned means that rows were deleted from the period, and that it has more rows than were left.
	Returned

	// Differs means any other difference, or that the audit could not tell whether the rows were sent.
	Differs

	// Undated means that the rows have no age. The audit verifies none of them.
	Undated
)

// movedPeriod is a comparison that no bridge has disturbed, with its result.
type movedPeriod struct {
	periodCheck

	// agreement is the result without the search, so it is never OneUnsent.
	agreement Agreement

	// search is nil unless the totals may identify the one row that they lack.
	search *search
}

// judge sets the periods. found must have no gaps.
func (t *MovedTable) judge(counted, corrections, found periods, doubts Doubts) {
	for _, check := range newChecks(corrections, counted, counted, found, Always()) {
		t.periods = append(t.periods, judgeMoved(check, doubts))
	}
}

// offer adds a row to the search of its period, if there is one.
func (t *MovedTable) offer(row period) {
	if s := t.period(row.From).search; s != nil {
		s.offer(row.sum, false)
	}
}

// counted is Move.Counted.
func (t *MovedTable) counted(r Row) bool {
	p := t.period(r.Minute)
	if p.search != nil {
		return p.search.state(r, false) == Verified
	}
	return p.agreement == Agrees
}

// judgeMoved trusts the totals as far as prune does. Unlike an audit, it accepts no difference.
func judgeMoved(p periodCheck, doubts Doubts) movedPeriod {
	idsMayBeReused := p.has(changed) && doubts.Attached
	correctionHolds := !p.has(unknown) && !idsMayBeReused
	hasExactlyTheCounted := p.found == p.counted
	hasFewerThanCounted := p.sum.rows < 0 // p.sum is the correction

	moved := movedPeriod{periodCheck: p, agreement: Differs}
	switch {
	case doubts.Lost != "":
		return moved
	case p.From == undated:
		moved.agreement = Undated
		return moved
	case hasExactlyTheCounted, p.agrees() && correctionHolds:
		moved.agreement = Agrees
		return moved
	case hasFewerThanCounted && p.difference().rows > 0:
		moved.agreement = Returned
	case p.counted == sum{} && p.sum == sum{}:
		moved.agreement = Uncounted
		return moved
	}

	if correctionHolds && p.difference().rows == 1 && p.expected().rows > 0 {
		moved.search = &search{expected: p.expected(), difference: p.difference(), others: Verified}
	}
	return moved
}

func (p *movedPeriod) isIdentified() bool { return p.search != nil && p.search.matching == 1 }

// result returns the Agreement after the search.
func (p *movedPeriod) result() Agreement {
	if p.isIdentified() && p.agreement != Returned {
		return OneUnsent
	}
	return p.agreement
}

// unproven returns how many rows of the period may be missing.
func (p *movedPeriod) unproven() int64 {
	switch {
	case p.agreement == Agrees:
		return 0
	case p.isIdentified():
		return 1
	}
	return p.found.rows
}
