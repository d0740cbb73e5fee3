package delivery

import "github.com/walferry/walferry/internal/proof/audit"

// Facts are all that decides the Fate of a row. A Book collects them.
type Facts struct {
	// State is what the streak or the marks say, together with the dead letters.
	State State
	// Period is what the totals say about the row's period.
	Period audit.Verdict

	NotSent      bool // polling has not sent it: it is pending, held back, or of another status
	LeftOut      bool // the user has excluded it, and has not settled that
	MayBeLeftOut bool // it cannot be told from such a row, or from one that another relay has marked
	MayBeLost    bool // the broker or the dead letters may have lost events of its table, which the totals cannot see
	Attached     bool // its partition may have got rows that the slot did not send
	// MayBeExcluded says that the publication may have excluded its table for a while, which the streak cannot see.
	MayBeExcluded bool

	// Only a command that deletes needs these.
	WasIgnored  bool // see FormerlyIgnored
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
	case !f.State.Settled() && !f.provenByTotals():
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

// MayBeMissing reports whether a repair must publish the row, unless it finds its record.
func (f Facts) MayBeMissing() bool {
	switch Decide(f) {
	case IsUnproven:
		return !f.onlyPresumed()
	case IsInAlarm:
		givenUp := f.State == Discarded || f.State == Superseded || f.State == LeftOut || f.State == Ignored
		doubted := f.Period == audit.Surplus || f.State == Unknown || f.onlyPresumed()
		return doubted && !givenUp && f.State != Waiting
	}
	return false
}
