package audit

import "cmp"

// After the id or the time column was altered, a row that was sent may have other hashes, and may be in another period. But the table still
// has no more rows than were sent. So the lines that differ are judged together, by the sum of their counts.

// recount is the result of adding up such lines.
type recount struct {
	excess   int64 // how many more rows they have than were sent, at least
	reported int64 // how many unsent rows their alarms have
	final    bool  // each difference is confirmed, and no new rows distort it
}

func (t overview) recount(lines []*line) recount {
	c := recount{final: true}
	for _, l := range lines {
		rows := l.difference().rows
		if t.expectsSurplus(l) {
			rows = min(rows, 0)
		}
		if l.From == undated && l.busy { // it may never close, and its new rows would hide an excess
			continue
		}
		c.excess += rows
		c.reported += l.unsent
		c.final = c.final && l.steady && !l.busy
	}
	return c
}

// judgeByCount accepts the differences of all lines or of none, because the rest would no longer add up. An excess is reported in the lines that
// have gained rows. The unsent rows may as well be in one of the others, so these hold their rows too.
func (t overview) judgeByCount(lines []*line) {
	c := t.recount(lines)
	hasUnsent := c.excess > 0 || c.reported > 0
	mayHaveUnsent := hasUnsent || !c.final
	unreported := c.excess - c.reported
	for _, l := range lines {
		holds := mayHaveUnsent && l.found.rows > 0 && l.questionable()
		switch {
		case c.final && !hasUnsent && !l.busy:
			l.acceptUnknown()
		case holds && !t.expectsSurplus(l):
			l.suspected = cmp.Or(l.suspected, t.now)
			if l.steady {
				more := max(min(l.difference().rows-l.unsent, unreported), 0)
				l.unsent += more
				unreported -= more
			}
		default:
			l.suspected = 0
		}
	}
}
