package audit

import (
	"slices"

	"github.com/walferry/walferry/internal/table"
)

// search looks for the unsent rows of a period with a surplus. If some of its rows add up to exactly the difference,
// the others add up to the totals, and so were sent. It tries two sets: the rows that the streak doubts, and the one
// row whose hashes are the difference.
type search struct {
	// expected is the sum of the totals and their correction.
	expected sum
	// difference is what the comparison has found beyond expected. Its count is positive.
	difference sum
	// others is the state that the period would have without its unsent rows.
	others PeriodState

	// all is the sum of the rows that were offered.
	all sum
	// doubted is the sum of the offered rows that the streak doubts.
	doubted sum
	// matching is the number of offered rows that equal difference on their own.
	matching int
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

func (s *search) offer(r Row, doubted bool) {
	one := r.period().sum
	s.all = s.all.plus(one)
	if doubted {
		s.doubted = s.doubted.plus(one)
	}
	if one == s.difference {
		s.matching++
	}
}

// state is PeriodStates.OfRow.
func (s *search) state(r Row, doubted bool) PeriodState {
	var unsent bool
	switch {
	case s.all.minus(s.difference) != s.expected: // the command's snapshot has other rows than the comparison had
		return Unknown
	case s.doubted == s.difference:
		unsent = doubted
	case s.matching == 1:
		unsent = r.period().sum == s.difference
	default:
		return Unknown
	}
	if unsent {
		return Surplus
	}
	return s.others
}

// CanSearch reports whether the totals may identify the unsent rows of a period. To try that, call Offer once for each
// row of a snapshot.
func (states *PeriodStates) CanSearch() bool {
	return slices.ContainsFunc(states.all(), func(p periodResult) bool { return p.search != nil })
}

// Offer adds a row to the search of its period. doubted says that the streak does not prove its delivery.
func (states *PeriodStates) Offer(row *table.Row, doubted bool) {
	if s := states.period(row).search; s != nil && Compared(row) {
		s.offer(states.tables[row.Event.Source].Row(&row.Event), doubted)
	}
}

// OfRow returns Unknown unless the search has identified the unsent rows of a row's period. Then it returns Surplus for
// these, and for the others the state that the period would have without them. The arguments must be those of Offer.
func (states *PeriodStates) OfRow(row *table.Row, doubted bool) PeriodState {
	s := states.period(row).search
	if s == nil || !Compared(row) {
		return Unknown
	}
	return s.state(states.tables[row.Event.Source].Row(&row.Event), doubted)
}
