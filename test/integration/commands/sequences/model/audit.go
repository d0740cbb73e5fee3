package model

import (
	"slices"
	"strings"
	"time"
)

// An Alarm says that a period of a table has unsent rows.
type Alarm struct {
	Table    string
	From, To time.Time
}

func (a Alarm) covers(e *Event) bool {
	return e.Table == a.Table && !e.At.Before(a.From) && e.At.Before(a.To)
}

func (a Alarm) overlaps(b Alarm) bool {
	return a.Table == b.Table && a.From.Before(b.To) && b.From.Before(a.To)
}

// An Audit is what `walferry audit` has said while the bridge had caught up.
type Audit struct {
	Verified int  // rows
	Complete bool // it has verified all rows
	Alarms   []Alarm
	// Undisturbed says that no step so far has altered a table, deleted a row, or touched the source or the broker.
	Undisturbed bool
	// Unrepaired says that nothing has happened since the last audit but the user's own DELETE or UPDATE.
	Unrepaired bool
}

// repeatNotice is what `audit --repair` prints before it publishes whole periods.
const repeatNotice = "this may repeat events"

// repeats reports whether the step's command has announced that it publishes e again.
func (o Observation) repeats(e *Event) bool {
	return strings.Contains(o.Output, repeatNotice) && slices.ContainsFunc(o.Repairs, func(a Alarm) bool { return a.covers(e) })
}

func (m *Model) judgeAlarms(alarms []Alarm) {
	for _, a := range alarms {
		if !slices.ContainsFunc(m.events, func(e *Event) bool { return e.bypassed && a.covers(e) }) {
			m.violate(FalseUnsent, "the audit reports unsent rows in %s from %s to %s, but there are none", a.Table, a.From, a.To)
		}
	}
}

// judgeAudit must come before judgeState: a row that is gone now may have been there during the audit.
func (m *Model) judgeAudit(a Audit, o Observation) {
	m.judgeAlarms(a.Alarms)
	m.judgeSilence(a)
	m.verified = 0
	if a.Complete {
		m.verified = len(m.events)
	}

	least, most := 0, 0
	for _, e := range m.events {
		if e.gone || !m.settled(e) && !e.lost && !slices.Contains(o.Letters, e.N) { // the audit cannot see a loss inside the broker
			continue
		}
		most++
		if !e.Expires && slices.Contains(o.Rows, e.N) { // an interrupted prune makes its periods unknown
			least++
		}
	}
	if a.Verified > most {
		m.violate(FalseVerified, "the audit has verified %d rows, but only %d are settled or dead letters", a.Verified, most)
	}
	if a.Verified < least && a.Undisturbed && !m.Reconfigured {
		m.violate(Unverified, "the audit has verified only %d of %d rows", a.Verified, least)
	}
}

// endAlarm notes if e is no reason for an alarm any more. That a command has published it is not enough: an alarm may stay until a repair.
func (e *Event) endAlarm(o Observation) {
	covers := func(a Alarm) bool { return a.covers(e) }
	repaired := o.Repaired && (o.Repairs == nil || slices.ContainsFunc(o.Repairs, covers))
	silent := o.Audit != nil && !slices.ContainsFunc(o.Audit.Alarms, covers)
	if repaired || silent && e.forms != nil {
		e.bypassed = false
	}
}
