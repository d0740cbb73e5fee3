package model

import "slices"

// A Cleaning is what prune or keep has said of the old rows that it has left.
type Cleaning struct {
	ByKeep   bool // only the rows that expire are old; for prune, all are
	Reported int  // rows
}

// A Doubt is a command's statement that a row may not have been delivered.
type Doubt struct{ Command, Text string }

// Delete notes that the user has deleted the row of event n. If the event is hidden, nothing can bring it back.
func (m *Model) Delete(n int) {
	e := m.events[n-1]
	e.gone = true
	e.abandoned = e.Hidden
}

// Change notes that the user has given the row of event n another payload. That is no event, but a command may now publish either value.
func (m *Model) Change(n int, value string) {
	e := m.events[n-1]
	e.changes = append(e.changes, value)
	m.irregular = true
	m.Unrecorded = true
}

// Share notes that a second walferry reads the rows that a table gets from now on. With "", it is dropped and needs no row any more.
func (m *Model) Share(table string) {
	m.shared = table
	for _, e := range m.events {
		e.awaited = false
	}
}

// hasChange reports whether r has a value that the user has given to the row of e later.
func (e *Event) hasChange(r Record) bool {
	return r.Value != nil && r.Path != Stream && slices.Contains(e.changes, *r.Value)
}

// judgeSharing must come before judgeState, which notes that a row is gone.
func (m *Model) judgeSharing(e *Event, o Observation) {
	e.awaited = e.awaited && !slices.Contains(o.Copies, e.N)
	deleted := !e.gone && !slices.Contains(o.Rows, e.N)
	if deleted && e.awaited {
		m.violate(Unshared, "the row of %s was deleted, but the second reader has not sent it", e)
	}
}

// judgeCleaning accepts a report of more rows than are left: keep may have deleted some since.
func (m *Model) judgeCleaning(c Cleaning, o Observation) {
	var old []int
	for _, n := range o.Rows {
		if !c.ByKeep || m.events[n-1].Expires {
			old = append(old, n)
		}
	}
	if len(old) > c.Reported {
		m.violate(Unreported, "the old rows of the events %v stay, but only %d are reported", old, c.Reported)
	}
}

func (m *Model) judgeReleased(o Observation) {
	for _, n := range o.Released {
		if slices.Contains(o.Rows, n) {
			m.violate(Overkept, "the row of %s stays, although nothing casts doubt on it", m.events[n-1])
		}
	}
}

// judgeDoubts holds the commands to the word of a repair.
func (m *Model) judgeDoubts(o Observation) {
	if !o.AfterRepair {
		return
	}
	for _, d := range o.Doubts {
		m.violate(Disputed, "the repair has succeeded, but %s says: %s", d.Command, d.Text)
	}
}

// judgeSilence compares an audit with the one before it.
func (m *Model) judgeSilence(a Audit) {
	for _, before := range m.alarms {
		if a.Unrepaired && !slices.ContainsFunc(a.Alarms, before.overlaps) {
			m.violate(Silenced, "the alarm for %s from %s to %s has ended without a repair", before.Table, before.From, before.To)
		}
	}
	m.alarms = a.Alarms
}
