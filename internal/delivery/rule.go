package delivery

import "github.com/walferry/walferry/internal/audit"

// Facts are all that decides the PruneDecision of a row. Evidence collects them.
type Facts struct {
	// State is what the streak or polling's marks say about the row, together with the dead letters.
	State State
	// Period is what the totals say about the row's period. It is audit.Unknown without an audit.
	Period audit.PeriodState
	// Row is what the totals say about the row itself. It is audit.Unknown unless Period is audit.Surplus and a repair
	// has identified the unsent rows of the period. audit.Surplus then means that this row is unsent.
	// Decide does not read it: see Cleared.
	Row audit.PeriodState

	// NotSent is true if polling has not sent the row, because it is pending, held back, or of another status.
	NotSent bool
	// LeftOut is true if the user has excluded the row from publishing, and has not yet allowed its deletion with
	// `walferry settle`. The State of such a row remains LeftOut after that, but no longer keeps it.
	LeftOut bool
	// MayBeLeftOut is true if the row cannot be told from a left-out row, or if it is not certain that its mark is from
	// another relay. Only the totals can then release the row.
	MayBeLeftOut bool
	// MayBeLost is true if the row's event or dead letter may have been lost after it was acknowledged. The totals
	// still count such a row, so they prove nothing for it.
	MayBeLost bool
	// Attached is true if the row's table or partition may have got rows that the source did not send, as by ATTACH
	// PARTITION.
	Attached bool
	// MayBeExcluded is true if the publication may have excluded the row's table for a while, which the streak cannot
	// see. See excluded.go.
	MayBeExcluded bool
	// WasIgnored is true if ignore.topics may have left the row out, and no longer ignores its topic. Both proofs count
	// an ignored row as delivered, so neither can release it. See ignored.Former.
	WasIgnored bool
	// OtherRelay is true if another relay has marked the row as sent. State is then Delivered, but the broker need not
	// have a record that walferry recognizes.
	OtherRelay bool
	// Settled is true if a person has declared the row delivered, and no loss has put that in doubt since. Decide does
	// not read it.
	Settled bool

	// ForCompaction is true if a topic is compacted, and an event of the same key may still be published by a repair or a
	// retry. Package compaction needs this row to tell whether that event is outdated. Evidence leaves the field false;
	// the command that deletes sets it.
	ForCompaction bool
	// OtherReader is true if another walferry reads the table, and has not released the row. The command that deletes
	// sets this field too.
	OtherReader bool
}

// PruneDecision says whether a row may be deleted, and else why not.
type PruneDecision uint8

// The prune decisions of a row.
const (
	Done            PruneDecision = iota // nothing is left to do for it, so it may be deleted
	IsLetter                             // it is an open dead letter
	IsNotSent                            // see Facts.NotSent
	IsLeftOut                            // see Facts.LeftOut and Facts.WasIgnored
	IsInAlarm                            // its period has unsent rows, or may have
	IsNotPassed                          // the bridge has not passed it
	IsUnproven                           // nothing proves that it was delivered
	IsForCompaction                      // see Facts.ForCompaction
	IsUnreleased                         // see Facts.OtherReader

	// PruneDecisions is the number of prune decisions.
	PruneDecisions
)

// String returns the name of the decision in metrics and in JSON.
func (f PruneDecision) String() string {
	return [PruneDecisions]string{
		Done:            "done",
		IsLetter:        "dead_letter",
		IsNotSent:       "not_sent",
		IsLeftOut:       "left_out",
		IsInAlarm:       "alarm",
		IsNotPassed:     "not_passed",
		IsUnproven:      "unproven",
		IsForCompaction: "evidence", // a released name, which has nothing to do with type Evidence
		IsUnreleased:    "other_reader",
	}[f]
}

// Decide says whether a row may be deleted. The first case that applies decides.
func Decide(f Facts) PruneDecision {
	switch {
	// These reasons keep a row whatever proves its delivery.
	case f.State.Open():
		return IsLetter
	case f.NotSent:
		return IsNotSent
	case f.LeftOut:
		return IsLeftOut
	case f.Period.Holds():
		return IsInAlarm
	case f.State == Waiting:
		return IsNotPassed

	// One proof is enough: either the totals, or a State about which there is no doubt.
	case !f.State.Resolved() && !f.provenByTotals():
		return IsUnproven
	case f.MayBeLeftOut && !f.provenByTotals(), f.WasIgnored:
		return IsLeftOut
	case f.onlyPresumed() && !f.provenByTotals():
		return IsUnproven

	// The event needs nothing more, but its row may be needed for something else.
	case f.ForCompaction:
		return IsForCompaction
	case f.OtherReader:
		return IsUnreleased
	}
	return Done
}

// provenByTotals reports whether the totals show that the row was sent, whatever the streak doubts.
func (f Facts) provenByTotals() bool {
	verified := f.Period == audit.Verified
	// Other content under a counted id usually comes from an UPDATE. But in an attached partition, it may be a new
	// event that reuses the id.
	onlyUpdated := f.Period == audit.Changed && !f.Attached
	return !f.MayBeLost && (verified || onlyUpdated)
}

// onlyPresumed reports whether the row counts as delivered by a streak that would not show an exclusion.
func (f Facts) onlyPresumed() bool { return f.State == Delivered && f.MayBeExcluded }

// Cleared reports whether the alarm of the row's period is known to be about other rows. The row still stays until a
// repair has ended the alarm.
func (f Facts) Cleared() bool {
	wasCounted := f.Row == audit.Verified || f.Row == audit.Changed
	return f.Period == audit.Surplus && wasCounted && !f.MayBeLost
}

// withoutAlarm returns the facts that a Cleared row would have without the unsent rows of its period. It leaves other
// facts as they are.
func (f Facts) withoutAlarm() Facts {
	if f.Cleared() {
		f.Period = f.Row
	}
	return f
}

// MayBeMissing reports whether a repair must publish the row, unless it finds its record.
func (f Facts) MayBeMissing() bool {
	if f.State.Withheld() || f.State == Waiting {
		return false
	}
	switch Decide(f.withoutAlarm()) {
	case IsUnproven:
		// A possible exclusion keeps the row, but is no sign that its event is missing.
		return !f.onlyPresumed()
	case IsInAlarm:
		// In a period with a surplus, any row may be an unsent one. If the unsent rows have left the period
		// (audit.FormerSurplus), the streak decides about the remaining rows.
		return f.Period == audit.Surplus || !f.State.Resolved() || f.onlyPresumed()
	}
	return false
}

// RepairDecision says whether a command publishes a row if it does not find its record. It is small, so that it can wait on
// disk while topics are read.
type RepairDecision struct {
	// State is what has become of the event, according to both proofs.
	State State
	// InDoubt is Facts.MayBeMissing: the row is published even if retention could explain why no record is found.
	InDoubt bool
	// Settled says that the row needs no record, because a person has declared it delivered.
	Settled bool
}

// Given is State.Given, but a settled row stays delivered.
func (r RepairDecision) Given(absent bool) State { return r.State.Given(absent && !r.Settled) }

// Publishes reports whether a row whose record was not found is published. absent is true if the topic would still have
// the record, had the row been sent.
func (r RepairDecision) Publishes(absent bool) bool { return r.InDoubt || r.Given(absent) == NeverSent }

// ForRepair returns the RepairDecision of a repair or a recovery.
func (f Facts) ForRepair() RepairDecision {
	switch {
	case !f.MayBeMissing():
		return f.ForComparison()
	case f.OtherRelay: // the totals refute its mark
		return RepairDecision{State: Unknown, InDoubt: true}
	}
	return RepairDecision{State: f.State, InDoubt: true}
}

// ForComparison returns the RepairDecision of `walferry reconcile`, for which a row is missing only if its record is certainly
// absent.
func (f Facts) ForComparison() RepairDecision {
	decision := Decide(f.withoutAlarm())
	switch {
	case f.State.Withheld():
		return RepairDecision{State: f.State}
	case f.LeftOut, f.OtherRelay: // no record is expected
		return RepairDecision{State: LeftOut}
	case f.State == Unknown && decision == Done: // the totals prove what the streak cannot
		return RepairDecision{State: Delivered, Settled: f.Settled}
	}
	return RepairDecision{State: f.State, Settled: f.Settled}
}

// OnlySettleReleases reports whether the row stays as left out until a person runs `walferry settle`. It disregards a
// formerly ignored topic, because a replay releases those rows too.
func (f Facts) OnlySettleReleases() bool {
	f.WasIgnored = false
	return Decide(f.withoutAlarm()) == IsLeftOut
}
