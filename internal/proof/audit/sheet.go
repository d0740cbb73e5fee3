package audit

import "slices"

// line is one period of a comparison.
type line struct {
	period      // the correction of its totals, and its notes
	counted sum // by the bridge, after it has passed the scan
	found   sum // in the table

	scanned bool
	waiting bool // it has polled rows that are not delivered
	busy    bool // the bridge has counted rows during the scan, or before they were visible, so the scan may lack some
	steady  bool // a second comparison has found the same difference
}

// sheet is the comparison of one table.
type sheet []line

// newSheet compares what a scan of some ages has found with the totals from before and after it. Each period of more is within one line.
func newSheet(corrections, before, after, found periods, ages Span, more ...periods) (s sheet) {
	for _, p := range frame(append(more, corrections, before, after, found)...) {
		l := line{period: corrections.in(p.Span), counted: after.in(p.Span).sum, scanned: ages.contains(p.Span)}
		l.busy, l.found = l.counted != before.in(p.Span).sum, l.counted.plus(l.sum)
		if in := found.in(p.Span); l.scanned {
			l.found, l.waiting = in.sum, in.has(undelivered)
		}
		s = append(s, l)
	}
	return s
}

func (l *line) difference() sum { return l.found.minus(l.counted).minus(l.sum) }

func (l *line) agrees() bool { return l.difference() == sum{} }

// idsAgree reports whether the table has the rows that were counted, perhaps with other content.
func (l *line) idsAgree() bool { return l.difference().sameIDs() }

// open reports whether the period still gets rows, so that it cannot be judged yet.
func (l *line) open() bool { return l.busy && !l.agrees() && l.From != undated }

// surplus returns how many rows of the table cannot be among the counted ones, at least.
func (l *line) surplus() int64 {
	d := l.difference()
	if d.rows == 0 && d.ids != 0 {
		return 1
	}
	return max(d.rows, 0)
}

// questionable reports whether the line has a difference that new rows do not explain.
func (l *line) questionable() bool { return !l.agrees() && (!l.busy || l.surplus() > 0) }

// questionable returns a Span that contains the questionable lines.
func (s sheet) questionable() (ages Span) {
	for i := range s {
		if s[i].questionable() {
			ages = ages.With(s[i].Span)
		}
	}
	return ages
}

// confirm notes the differences that a later comparison has found too.
func (s sheet) confirm(later sheet) {
	for i := range s {
		l := &s[i]
		l.steady = slices.ContainsFunc(later, func(o line) bool {
			if o.Span != l.Span || !o.scanned {
				return false
			}
			sameDifference := o.difference() == l.difference()
			bothHaveSurplus := o.surplus() > 0 && l.surplus() > 0
			return sameDifference || bothHaveSurplus
		})
	}
}

// flag sets a flag in the lines that overlap the ages.
func (s sheet) flag(f flags, ages Span) {
	for i := range s {
		if s[i].overlaps(ages) {
			s[i].flags |= f
		}
	}
}

func (l *line) emptied() bool { return l.scanned && l.found.rows == 0 && !l.waiting }

// unsentGone reports whether the line has an alarm, but none of the unsent rows any more.
func (l *line) unsentGone() bool {
	hasAlarm := l.unsent > 0
	compared := l.scanned && !l.waiting
	noSurplus := l.emptied() || l.idsAgree()
	return hasAlarm && compared && noSurplus
}

// corrections returns what is to be stored of the lines.
func (s sheet) corrections() (ps periods) {
	for _, l := range s {
		if l.period != (period{Span: l.Span}) {
			ps = append(ps, l.period)
		}
	}
	return ps
}
