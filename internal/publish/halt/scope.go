package halt

import (
	"time"

	"github.com/walferry/walferry/internal/event"
)

// Scope extends the operator's decision to dead-letter one event to other unpublishable events. The zero Scope covers only that one event.
type Scope struct {
	// SameReason covers events from the same table or message prefix that fail for the same kind of reason. If Until is 0, it covers only events
	// committed before the operator's decision.
	SameReason bool `json:"same_reason,omitempty"`
	// Until, if not 0, covers unpublishable events from the dead-lettered event's transaction up to, but excluding, this commit LSN.
	Until event.LSN `json:"until_lsn,omitzero"`
}

// Covers reports whether an operator has decided to dead-letter the unpublishable event n. committed is the commit time of its transaction.
func Covers(p *Poisoned, n *PoisonNote, committed time.Time) bool {
	for _, d := range p.Decided {
		if covers(d, n, committed) {
			return true
		}
	}
	return false
}

// covers reports whether the operator's dead-letter decision d applies to the unpublishable event n.
func covers(d, n *PoisonNote, committed time.Time) bool {
	switch {
	case d.at == n.at:
		return true
	case n.Unproven && !d.Unproven: // a decision about poison must not make dead letters during an outage
		return false
	case d.Scope == Scope{}, d.SameReason && !d.hasReasonOf(n):
		return false
	case d.Until == 0:
		return !committed.After(d.Time)
	}
	return d.at.Timeline == n.at.Timeline && d.at.CommitLSN <= n.at.CommitLSN && n.at.CommitLSN < d.Until
}
