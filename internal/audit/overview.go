package audit

import (
	"cmp"
	"slices"
)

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

// After the id or the time column was altered, a row that was sent may have other hashes, and may be in another period.
// But the table still has no more rows than were sent. So the periods that differ are judged together, by the sum of
// their counts.

// recount is the result of adding up such periods.
type recount struct {
	// excess is a lower bound of how many more rows the periods have than were sent. It is negative if rows are
	// missing.
	excess int64
	// reported is the number of unsent rows that the alarms of the periods already have.
	reported int64
	// final is true if each difference was found twice, and no new rows distort it.
	final bool
}

func (o overview) recount(checks []*periodCheck) recount {
	c := recount{final: true}
	for _, p := range checks {
		rows := p.difference().rows
		if o.expectsSurplus(p) {
			rows = min(rows, 0)
		}
		if p.From == undated && p.busy { // it may never close, and its new rows would hide an excess
			continue
		}
		c.excess += rows
		c.reported += p.unsent
		c.final = c.final && p.repeated && !p.busy
	}
	return c
}

// judgeByCount accepts the differences of all periods or of none, because the rest would no longer add up. An excess is
// reported in the periods that have gained rows. The unsent rows may as well be in one of the others, so these hold
// their rows too.
func (o overview) judgeByCount(checks []*periodCheck) {
	c := o.recount(checks)
	hasUnsent := c.excess > 0 || c.reported > 0
	mayHaveUnsent := hasUnsent || !c.final
	unreported := c.excess - c.reported
	for _, p := range checks {
		holds := mayHaveUnsent && p.found.rows > 0 && p.questionable()
		switch {
		case c.final && !hasUnsent && !p.busy:
			p.acceptUnknown()
		case holds && !o.expectsSurplus(p):
			p.suspected = cmp.Or(p.suspected, o.now)
			if p.repeated {
				more := max(min(p.difference().rows-p.unsent, unreported), 0)
				p.unsent += more
				unreported -= more
			}
		default:
			p.suspected = 0
		}
	}
}
