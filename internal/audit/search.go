package audit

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

func (s *search) offer(one sum, doubted bool) {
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
