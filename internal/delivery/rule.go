package delivery

import "github.com/walferry/walferry/internal/proof/audit"

// Facts are all that decides the Fate of a row. A Book collects them.
type Facts struct {
	// State is what the streak or the marks say, together with the dead letters.
	State State
	// Period is what the totals say about the row's period.
	Period audit.PeriodState
	// Row is what they say about the row itself, if a repair has identified the unsent rows of its period. See audit.PeriodStates.OfRow.
	Row audit.PeriodState

	NotSent      bool // polling has not sent it: it is pending, held back, or of another status
	LeftOut      bool // the user has excluded it, and has not settled that
	MayBeLeftOut bool // it cannot be told from such a row, or from one that another relay has marked
	MayBeLost    bool // the broker or the dead letters may have lost events of its table, which the totals cannot see
	Attached     bool // its partition may have got rows that the slot did not send
	// MayBeExcluded says that the publication may have excluded its table for a while, which the streak cannot see.
	MayBeExcluded bool
	WasIgnored    bool // see FormerlyIgnored
	OtherRelay    bool // another relay has marked it, so the broker need not have a record that walferry recognizes

	// Only a command that deletes needs these.
	Evidence    bool // a topic is compacted, and another row of its key is not settled
	OtherReader bool // another walferry reads its table, and has not released it
}

// Fate says whether a row may be deleted, and else why not.
type Fate uint8

// The fates of a row.
const (
	Done         Fate = iota // nothing is left to do for it, so it may be deleted
	IsLetter                 // it is an open dead letter
	IsNotSent                // see Facts.NotSent
	IsLeftOut                // see Facts.LeftOut and Facts.WasIgnored
	IsInAlarm                // its period has unsent rows, or may have
	IsNotPassed              // the bridge has not passed it
	IsUnproven               // nothing proves that it was delivered
	IsEvidence               // see Facts.Evidence
	IsUnreleased             // see Facts.OtherReader

	// Fates is their number.
	Fates
)

// String returns the name of the fate in metrics and in JSON.
func (f Fate) String() string {
	return [Fates]string{"done", "dead_letter", "not_sent", "left_out", "alarm", "not_passed", "unproven", "evidence", "other_reader"}[f]
}

// Decide is the rule of docs/adr/0019. The first case that applies decides.
func Decide(f Facts) Fate {
	switch {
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
	case !f.State.Resolved() && !f.provenByTotals():
		return IsUnproven
	case f.MayBeLeftOut && !f.provenByTotals(), f.WasIgnored:
		return IsLeftOut
	case f.onlyPresumed() && !f.provenByTotals():
		return IsUnproven
	case f.Evidence:
		return IsEvidence
	case f.OtherReader:
		return IsUnreleased
	}
	return Done
}

// provenByTotals reports whether the totals show that the row was sent, whatever the streak doubts.
func (f Facts) provenByTotals() bool {
	verified := f.Period == audit.Verified
	onlyUpdated := f.Period == audit.Changed && !f.Attached // else it may have been inserted again with the same id
	return !f.MayBeLost && (verified || onlyUpdated)
}

// onlyPresumed reports whether the row counts as delivered by a streak that would not show an exclusion.
func (f Facts) onlyPresumed() bool { return f.State == Delivered && f.MayBeExcluded }

// Cleared reports whether the alarm of the row's period is known to be about other rows. The row still stays until a repair has ended the alarm.
func (f Facts) Cleared() bool {
	wasCounted := f.Row == audit.Verified || f.Row == audit.Changed
	return f.Period == audit.Surplus && wasCounted && !f.MayBeLost
}

// withoutAlarm returns the facts that a Cleared row would have without the unsent rows of its period. It leaves other facts as they are.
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
		return !f.onlyPresumed()
	case IsInAlarm:
		return f.Period == audit.Surplus || !f.State.Resolved() || f.onlyPresumed()
	}
	return false
}

// Ruling says whether a command publishes a row if it does not find its record. It is small, so that it can wait on disk while topics are read.
type Ruling struct {
	State   State // what has become of the event, by both proofs
	InDoubt bool  // see Facts.MayBeMissing
}

// Publishes reports whether the row is published. absent says that its topic would still have the record.
func (r Ruling) Publishes(absent bool) bool { return r.InDoubt || r.State.Given(absent) == NeverSent }

// ForRepair returns the Ruling of a repair or a recovery.
func (f Facts) ForRepair() Ruling {
	switch {
	case !f.MayBeMissing():
		return f.ForComparison()
	case f.OtherRelay: // the totals refute its mark
		return Ruling{State: Unknown, InDoubt: true}
	}
	return Ruling{State: f.State, InDoubt: true}
}

// ForComparison returns the Ruling of `walferry reconcile`, for which a row is missing only if its record is certainly absent.
func (f Facts) ForComparison() Ruling {
	fate := Decide(f.withoutAlarm())
	switch {
	case f.State.Withheld():
	case f.LeftOut, f.OtherRelay:
		return Ruling{State: LeftOut}
	case f.State == Unknown && fate == Done:
		return Ruling{State: Delivered}
	}
	return Ruling{State: f.State}
}

// OnlySettleReleases reports whether the row stays as left out for another reason than an ignored topic, which has a record of its own.
func (f Facts) OnlySettleReleases() bool {
	f.WasIgnored = false
	return Decide(f.withoutAlarm()) == IsLeftOut
}
