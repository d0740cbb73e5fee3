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

// open reports whether the period still gets rows, so that it cannot be judged yet.
func (l *line) open() bool { return l.busy && !l.agrees() && l.From != undated }

// surplus returns how many rows of the table cannot be among the counted ones, at least.
func (l *line) surplus() int64 {
	d := l.difference()
	if d.rows == 0 && (d.ids != 0 || d.content != 0 && !l.has(inexactContent)) {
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
			return o.Span == l.Span && o.scanned && (o.difference() == l.difference() || o.surplus() > 0 && l.surplus() > 0)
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

// followAlarms passes an alarm on to each line with a surplus, if its rows may be there now: because another column tells their age, or because
// their line is empty. Otherwise that surplus could count as harmless.
func (s sheet) followAlarms(redated bool) {
	if !redated && !slices.ContainsFunc(s, func(l line) bool { return l.unsent > 0 && l.emptied() }) {
		return
	}
	for i := range s {
		if l := &s[i]; l.surplus() > 0 && l.From != undated {
			l.unsent = max(l.unsent, 1)
		}
	}
}

func (l *line) emptied() bool { return l.scanned && l.found.rows == 0 && !l.waiting }

// circumstances are the facts about a table that may make a surplus harmless.
type circumstances struct {
	now        Minute
	skips      bool // the source leaves some rows out on purpose
	timeColumn bool // so a row may be in another period than the one that it was counted in
	updated    bool // rows may have been updated
}

// moves is the evidence that rows have gone from one period to another.
type moves struct {
	certain    bool   // the differences cancel out
	amongQuiet bool   // those of the periods that are not busy do
	possible   bool   // some periods lack rows
	enough     bool   // they lack as many as others have too many
	open       []Span // it is not known yet whether these periods lack rows
}

func (s sheet) moves(c circumstances) (m moves) {
	if !c.timeColumn {
		return m
	}
	var total, quiet sum
	var lacking, surplus int64
	for i := range s {
		l := &s[i]
		total, surplus = total.plus(l.difference()), surplus+max(l.difference().rows, 0)
		if !l.busy {
			quiet = quiet.plus(l.difference())
		}
		m.enough = m.enough || c.updated && l.has(received)
		switch {
		case l.agrees(), !c.updated && l.From != undated: // without an UPDATE, a row moves only if the WAL lacks its time
		case l.has(inexact):
			m.possible, m.enough = true, true
		case l.busy && l.From != undated:
			m.open = append(m.open, l.Span)
		default:
			lacking += max(-l.difference().rows, 0)
		}
	}
	m.certain, m.amongQuiet, m.possible = total == sum{}, quiet == sum{}, m.possible || lacking > 0
	m.enough = m.enough || lacking > 0 && lacking >= surplus
	return m
}

// judge draws the conclusions from a comparison: it updates the corrections and notes of the lines.
func (s sheet) judge(c circumstances) {
	m := s.moves(c)
	for i := range s {
		if s[i].scanned {
			s[i].judge(c, m)
		}
	}
}

func (l *line) judge(c circumstances, m moves) {
	moved := m.certain || m.amongQuiet && !l.busy
	returned := l.gone != 0 && l.gone == uint32(l.difference().content)
	harmless := l.has(inexact) || l.From == undated || c.skips || moved || m.enough || returned
	switch {
	case l.found == l.counted:
		l.accountFor()
	case l.agrees():
		l.endDoubts()
	case l.surplus() > 0 && !harmless:
		l.accuse(c, m)
	case l.unsent > 0 && !l.emptied() && !moved: // nothing proves that the unsent rows are gone
	case l.steady && !l.busy:
		l.accept()
	case l.surplus() > 0 || m.possible: // the cause may not be visible any more when the period is quiet
		l.flags |= inexact | received
	}
}

// accuse raises the alarm, unless the surplus may still go away or be explained.
func (l *line) accuse(c circumstances, m moves) {
	if l.suspected == 0 {
		l.suspected = c.now
	}
	undecided := slices.ContainsFunc(m.open, func(s Span) bool { return s != l.Span && s.From <= l.suspected })
	if l.steady && !undecided {
		l.unsent = l.surplus()
	}
}

// accept makes a harmless difference a part of the correction.
func (l *line) accept() {
	d := l.difference()
	l.sum, l.gone = l.plus(d), 0
	l.flags |= unknown
	if d.rows < 0 {
		l.gone = uint32(-d.content)
		l.flags |= inexact // it stays only if the rows may be among the waiting ones
	}
	l.endDoubts()
}

// accountFor makes the line agree, because each of its rows is accounted for.
func (l *line) accountFor() {
	l.sum, l.gone = l.found.minus(l.counted), 0
	l.flags &^= unknown
	l.endDoubts()
}

// endDoubts removes the notes that do not hold for a line that agrees.
func (l *line) endDoubts() {
	l.unsent, l.suspected = 0, 0
	l.flags &^= received
	if l.found.rows == 0 {
		l.flags &^= unknown
	}
	if !l.waiting { // a row in flight may have been read before its column has changed
		l.flags &^= inexact | inexactContent
	}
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
