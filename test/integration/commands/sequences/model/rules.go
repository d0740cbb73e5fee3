package model

import (
	"fmt"
	"slices"
	"strings"
)

// The rules, each by the name of its violation.
const (
	Lost        = "lost"        // an event is not delivered, superseded, discarded or an open dead letter
	Invented    = "invented"    // a record is of no committed event, or differs from it
	Order       = "order"       // an event first arrived after a later one of its key, and the command did not say so
	Stale       = "stale"       // the last record of a key in a compacted topic is not the newest that was delivered
	Parked      = "parked"      // an event overtook an open dead letter of its key, in spite of park_keys
	Withheld    = "withheld"    // an event was published that is discarded or ignored, is not due, or stays a dead letter
	Unpaused    = "unpaused"    // the bridge published during a pause
	Needless    = "needless"    // a good event became a dead letter, and nothing parks it
	Repeated    = "repeated"    // a duplicate in spite of exactly_once, or from a command that could see the first record or had proof of it
	Dangling    = "dangling"    // an event first arrived as a reference to a row that is gone
	Pruned      = "pruned"      // walferry deleted a row that somebody still waits for
	Incomplete  = "incomplete"  // a replay of all rows left out a good one
	FalseAgree  = "false-agree" // reconcile agreed although somebody waits for a row, or contradicted itself
	FalseAlarm  = "false-alarm" // reconcile did not agree with a flawless history
	Misreported = "misreported" // find overlooked a row, or called an event delivered that never was

	FalseUnsent   = "false-unsent"   // the audit reported a period in which no row has bypassed the bridge, or that is repaired
	FalseVerified = "false-verified" // the audit verified more rows than are settled or dead letters
	Unverified    = "unverified"     // the audit did not verify a history without a disturbance
	Silenced      = "silenced"       // an alarm ended without a repair

	Unshared   = "unshared"   // walferry deleted a row that a second reader has not sent
	Unreported = "unreported" // prune or keep left an old row, and did not say so
	Overkept   = "overkept"   // prune kept a row whose delivery is proven
	Disputed   = "disputed"   // audit, doctor, find or prune doubted a row after a repair had succeeded
)

// lateNotice is what a command prints if it breaks the order of a key.
const lateNotice = "after later events"

// saysLate also knows the words of dlq retry, which warns before it sends.
func saysLate(output string) bool {
	return strings.Contains(output, lateNotice) || strings.Contains(output, "follow any newer events")
}

// Observe adds o to the history, and returns the rules that it breaks.
func (m *Model) Observe(o Observation) []Violation {
	m.violations, m.fresh = nil, map[key]int{}
	if m.last == nil {
		m.last = map[key]int{}
	}
	if o.Discard != 0 && !slices.Contains(o.Letters, o.Discard) {
		m.events[o.Discard-1].discarded = true
	}
	for _, r := range o.Records {
		m.judgeRecord(r, o)
	}
	m.judgeAlarms(o.Alarms)
	if o.Audit != nil {
		m.judgeAudit(*o.Audit, o)
	}
	for _, e := range m.events {
		e.endAlarm(o)
		m.judgeSharing(e, o)
		m.judgeState(e, o)
		m.judgeLast(e, o)
		if o.Replayed {
			m.judgeReplay(e, o)
		}
	}
	if o.Verdict != nil {
		m.judgeVerdict(*o.Verdict)
	}
	if o.Answer != nil {
		m.judgeAnswer(*o.Answer)
	}
	if o.Cleaning != nil {
		m.judgeCleaning(*o.Cleaning, o)
	}
	m.judgeReleased(o)
	m.judgeDoubts(o)
	return m.violations
}

func (m *Model) violate(rule, format string, args ...any) {
	m.violations = append(m.violations, Violation{rule, fmt.Sprintf(format, args...)})
}

// drainNotice is how a recovery says that it streams the slot itself. Like any command, it publishes during a pause.
const drainNotice = "so they are published first"

func (m *Model) judgeRecord(r Record, o Observation) {
	if r.N < 1 || r.N > len(m.events) {
		m.violate(Invented, "the record with id %s in topic %s is of no committed event", r.ID, r.Topic)
		return
	}
	e := m.events[r.N-1]
	if !matches(r, e) {
		m.violate(Invented, "a record (%s) differs from %s", r.Path, e)
	}
	switch {
	case e.discarded:
		m.violate(Withheld, "%s was published (%s), but is discarded", e, r.Path)
	case m.ignores(e):
		m.violate(Withheld, "%s was published (%s), but its topic is ignored", e, r.Path)
	case e.held:
		m.violate(Withheld, "%s was published (%s), but is not due", e, r.Path)
	case e.open && slices.Contains(o.Letters, e.N):
		m.violate(Withheld, "%s was published (%s), but stays a dead letter", e, r.Path)
	}
	drained := strings.Contains(o.Output, drainNotice)
	if o.Paused && r.Path == Stream && !drained {
		m.violate(Unpaused, "%s was published during a pause", e)
	}
	// recover knows a record by its content. It may repeat a claim check as a payload, or the reverse, or with the table's new name, or with a changed payload.
	// A repair may do so only if the delivery is no longer recorded.
	form := ""
	if r.Reference && r.Value != nil || e.hasChange(r) {
		form = *r.Value
	}
	visible := slices.Contains(e.forms, form) || e.forms != nil && o.Verdict != nil && !m.Unrecorded
	if r.Path == Stream && e.streamed && m.ExactlyOnce || r.Path == Table && visible && m.Readable && !m.Compacted && !o.repeats(e) {
		m.violate(Repeated, "%s was published again (%s)", e, r.Path)
	}
	if o.Moved && r.Path == Table && m.survivesMove(e) {
		m.violate(Repeated, "%s was published again after a move, although its period is verified", e)
	}
	if !e.delivered && !e.lost {
		m.judgeFirst(e, r, o)
	}
	m.irregular = m.irregular || e.lost || e.delivered != (r.Path == Replay)
	e.delivered, e.streamed = true, e.streamed || r.Path == Stream
	e.bypassed = e.bypassed && r.Path != Stream
	if r.Path != Replay {
		e.forms = append(e.forms, form)
	}
	m.last[e.key()] = e.N
}

func matches(r Record, e *Event) bool {
	switch {
	case r.Topic != e.Topic || r.Key != e.Key || r.ID != e.ID:
		return false
	case r.Reference:
		return e.Flawed
	case e.hasChange(r):
		return true
	case r.Value == nil || e.Value == nil:
		return r.Value == e.Value
	}
	return *r.Value == *e.Value
}

func (m *Model) judgeFirst(e *Event, r Record, o Observation) {
	if later := m.newestDelivered(e.key()); later > e.N {
		m.irregular = true
		switch own := m.fresh[e.key()]; {
		case m.Unordered && r.Path != Stream:
		case own > e.N: // no notice excuses that
			m.violate(Order, "%s first arrived (%s) after event %d, in the same step", e, r.Path, own)
		case r.Path == Stream || !saysLate(o.Output):
			m.violate(Order, "%s first arrived (%s) after event %d, and no command said %q", e, r.Path, later, lateNotice)
		}
	}
	if r.Path != Stream { // what a killed bridge has sent may be seen only after the next command
		m.fresh[e.key()] = max(m.fresh[e.key()], e.N)
	}
	waits := func(other *Event) bool {
		// The last records of a killed bridge are seen together with the letters that the move has made of rows which that bridge never had.
		becameLetterLater := o.Moved && r.Path == Stream && other.bypassed && !other.open
		isLetter := slices.Contains(o.Letters, other.N) && !becameLetterLater
		isOutstanding := !other.delivered && !other.lost
		parksThisTopic := other.Topic == e.Topic || other.Topic == ""
		return isLetter && isOutstanding && parksThisTopic
	}
	if culprit := m.before(e, waits); culprit != nil && o.Parking {
		m.violate(Parked, "%s was published (%s) while event %d is a dead letter", e, r.Path, culprit.N)
	}
	if r.Reference && e.gone {
		m.violate(Dangling, "%s was published (%s) as a reference to a row that is gone", e, r.Path)
	}
}

// judgeState must see the events in their order.
func (m *Model) judgeState(e *Event, o Observation) {
	wasOpen := e.open
	e.open = slices.Contains(o.Letters, e.N)
	parked := o.Parking && m.before(e, func(other *Event) bool { return other.open }) != nil
	unrecognizable := e.delivered && (!m.Readable || len(e.changes) > 0)
	if o.Parking && (unrecognizable || e.lost) { // a duplicate that a command cannot recognize waits for any dead letter of its key
		parked = parked || slices.ContainsFunc(o.Letters, func(n int) bool { return n != e.N && m.events[n-1].Key == e.Key })
	}
	if e.open && !wasOpen && !e.Flawed && !parked {
		m.violate(Needless, "%s became a dead letter", e)
	}
	if owed := wasOpen || o.CaughtUp && !e.Hidden; owed && !e.open && !m.settled(e) {
		m.violate(Lost, "%s is neither delivered nor a dead letter", e)
	}
	if !e.gone && !slices.Contains(o.Rows, e.N) {
		e.gone = true
		if !m.settled(e) && !(m.Deletes && e.open) {
			m.violate(Pruned, "the row of %s was deleted, but no topic has it (dead letter: %t, lost with its topic: %t)", e, e.open, e.lost)
		}
	}
}

// judgeLast lets a bridge that repeats events after a crash catch up. A command has no such time.
func (m *Model) judgeLast(e *Event, o Observation) {
	if !m.Compacted || m.last[e.key()] != e.N {
		return
	}
	byCommand := slices.ContainsFunc(o.Records, func(r Record) bool { return r.N == e.N && r.Path != Stream })
	if newest := m.newestDelivered(e.key()); newest > e.N && (o.CaughtUp || byCommand) {
		m.violate(Stale, "%s is the last record of its key, but event %d is newer", e, newest)
	}
}

func (m *Model) judgeReplay(e *Event, o Observation) {
	switch {
	case !e.delivered || e.gone || e.Flawed || e.open || e.discarded:
	case m.Compacted: // a replay may leave out whatever could replace a newer value
	case o.Parking && m.before(e, func(other *Event) bool { return other.open || other.Flawed }) != nil:
	case o.Parking && m.Rewritten && len(o.Letters) > 0: // any row may seem to follow a dead letter
	case !slices.ContainsFunc(o.Records, func(r Record) bool { return r.N == e.N }):
		m.violate(Incomplete, "the replay left out %s", e)
	}
}

func (m *Model) judgeVerdict(v Verdict) {
	if v.Agree != (v.Exit == 0) || v.Word != "" && v.Agree != (v.Word == "agree") {
		m.violate(FalseAgree, "reconcile has agree %t, verdict %q and exit code %d", v.Agree, v.Word, v.Exit)
	}
	flawless := !m.irregular && !m.Compacted && !m.Reconfigured
	for _, e := range m.events {
		if v.Agree && !e.gone && !e.held && !m.settled(e) {
			m.violate(FalseAgree, "reconcile agrees, but %s is not delivered (dead letter: %t)", e, e.open)
		}
		flawless = flawless && m.settled(e) && !e.open
	}
	if flawless && !v.Agree {
		m.violate(FalseAlarm, "reconcile has the verdict %q, but each event is discarded, or arrived once and in order", v.Word)
	}
}

func (m *Model) judgeAnswer(a Answer) {
	switch e := m.events[a.N-1]; {
	case a.State == "":
		m.violate(Misreported, "find overlooked the row of %s", e)
	case a.State == "delivered" && !m.settled(e) && !e.lost:
		m.violate(Misreported, "find calls %s delivered", e)
	}
}
