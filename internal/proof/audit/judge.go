package audit

import (
	"cmp"
	"slices"
)

// circumstances are the facts about a table that may explain a difference.
type circumstances struct {
	now        Minute
	skips      bool // the source leaves some rows out on purpose
	timeColumn bool // so a row may be in another period than the one that it was counted in
	updated    bool // rows may have been updated
}

// judge draws the conclusions from a comparison: it updates the corrections and notes of the lines.
func (s sheet) judge(c circumstances) {
	t := s.overview(c)
	var byCount []*line
	for i := range s {
		switch l := &s[i]; {
		case !l.scanned:
		case l.has(altered) && !l.idsAgree() && !t.onlyMoved(l):
			byCount = append(byCount, l)
		default:
			l.judge(t)
		}
	}
	t.judgeByCount(byCount)
}

func (l *line) judge(t overview) {
	confirmed := l.steady && !l.busy
	postponed := t.postpones(l)
	switch {
	case l.unsent > 0: // only a repair or settle ends an alarm
		if l.steady && !l.has(inexact|altered) {
			l.unsent = max(l.unsent, l.surplus())
		}
	case l.found == l.counted && !postponed:
		l.accountFor()
	case l.agrees():
		l.endDoubts()
	case l.idsAgree():
		l.suspected = 0
		if confirmed {
			l.acceptChange()
		}
	case t.onlyMoved(l):
		l.acceptUnknown()
		if t.movedAndChanged {
			l.flags |= changed
		}
	case l.surplus() > 0 && !t.expectsSurplus(l):
		l.suspected = cmp.Or(l.suspected, t.now)
		if l.steady && !postponed {
			l.unsent = l.surplus()
		}
	case l.surplus() == 0 && postponed:
		l.suspected = cmp.Or(l.suspected, t.now)
	case confirmed:
		l.acceptUnknown()
	}
}

// overview is what the judgement of one line needs to know about the others.
type overview struct {
	circumstances
	allCancel       bool   // the count and the ids of the whole table agree
	quietCancel     bool   // those of the periods that are not busy do
	movedAndChanged bool   // the rows that have moved have other content too
	timeless        bool   // no counted row had a time, as when the publication lacks that column
	differing       int    // how many lines have other ids than were counted
	open            []Span // these lines cannot be compared exactly yet
}

func (s sheet) overview(c circumstances) overview {
	t := overview{circumstances: c}
	var all, quiet sum
	var countedDated, countedUndated bool
	for i := range s {
		l := &s[i]
		if l.counted.rows > 0 {
			countedDated = countedDated || l.From != undated
			countedUndated = countedUndated || l.From == undated
		}
		if l.idsAgree() {
			continue
		}
		t.differing++
		all = all.plus(l.difference())
		if !l.busy {
			quiet = quiet.plus(l.difference())
		}
		if l.open() {
			t.open = append(t.open, l.Span)
		}
	}
	t.allCancel = all.sameIDs()
	t.quietCancel = quiet.sameIDs()
	t.movedAndChanged = quiet.content != 0
	if t.allCancel {
		t.movedAndChanged = all.content != 0
	}
	t.timeless = c.timeColumn && countedUndated && !countedDated
	return t
}

// onlyMoved reports whether the difference of a line consists of rows that were counted in other periods, or are in other periods now.
func (t overview) onlyMoved(l *line) bool {
	amongQuiet := t.quietCancel && !l.busy
	return t.timeColumn && (t.allCancel || amongQuiet)
}

// expectsSurplus reports whether a line may have rows that are not counted, although they are not unsent.
func (t overview) expectsSurplus(l *line) bool {
	notCounted := l.has(inexact) || t.skips
	notDated := l.From == undated || t.timeless
	returned := l.gone != 0 && l.gone == uint32(l.difference().content)
	return notCounted || notDated || returned
}

// postpones reports whether a later audit may still find that the rows of a line have only moved: a period that was open when its difference
// was first found is open still.
func (t overview) postpones(l *line) bool {
	mayHaveMoved := t.timeColumn && t.updated && t.differing > 1 && !l.idsAgree()
	firstFound := cmp.Or(l.suspected, t.now)
	return mayHaveMoved && slices.ContainsFunc(t.open, func(s Span) bool { return s.From <= firstFound })
}

// acceptUnknown makes a difference a part of the correction, although its rows are not accounted for.
func (l *line) acceptUnknown() {
	d := l.difference()
	l.sum = l.plus(d)
	l.gone = 0
	if d.rows < 0 {
		l.gone = uint32(-d.content)
	}
	l.flags |= unknown
	l.flags &^= inexact | altered
	l.endDoubts()
}

// acceptChange makes the other content of the same rows a part of the correction.
func (l *line) acceptChange() {
	l.sum = l.plus(l.difference())
	l.flags |= changed
	l.endDoubts()
}

// accountFor makes the line agree, because each of its rows is accounted for.
func (l *line) accountFor() {
	l.sum = l.found.minus(l.counted)
	l.gone = 0
	l.unsent = 0
	l.flags &^= unknown | changed
	l.endDoubts()
}

// endDoubts removes the notes that do not hold for a line that agrees.
func (l *line) endDoubts() {
	l.suspected = 0
	l.flags &^= retired
	if l.found.rows == 0 {
		l.flags &^= unknown | changed
	}
	if !l.waiting { // a row in flight may have been read before its column has changed
		l.flags &^= inexact | altered
	}
}

// followAlarms passes an alarm on to each line with a surplus, if its rows may be there now: because another column tells their age, or because
// they have left their line. Otherwise that surplus could be taken in as unknown.
func (s sheet) followAlarms(redated bool) {
	if !redated && !slices.ContainsFunc(s, func(l line) bool { return l.unsentGone() }) {
		return
	}
	passedOn := false
	for i := range s {
		if l := &s[i]; l.surplus() > 0 && l.From != undated {
			l.unsent = max(l.unsent, 1)
			passedOn = true
		}
	}
	for i := range s {
		if l := &s[i]; redated && passedOn && l.unsentGone() { // the period was one of the former column
			l.unsent = 0
		}
	}
}
