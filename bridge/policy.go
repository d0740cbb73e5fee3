package bridge

import (
	"regexp"
	"time"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/deadletter"
)

// Scope extends the operator's decision to dead-letter one event to other unpublishable events. The zero Scope covers only that one event.
type Scope struct {
	// SameReason covers events from the same table or message prefix that fail for the same kind of reason. If Until is 0, it covers only events
	// committed before the operator's decision.
	SameReason bool `json:"same_reason,omitempty"`
	// Until, if not 0, covers unpublishable events from the dead-lettered event's transaction up to, but excluding, this commit LSN.
	Until event.LSN `json:"until_lsn,omitzero"`
}

// becomesDeadLetter reports whether the unpublishable event n is dead-lettered instead of halting the bridge. That takes either the on_poison setting
// or an operator's decision. committed is the commit time of the event's transaction.
func (s *session) becomesDeadLetter(n *PoisonNote, committed time.Time) bool {
	if n.kind == deadletter.KindParked || n.kind != "" && s.sources[n.source].Policy(n.kind) == config.DeadLetter {
		return true
	}
	for _, d := range s.poison.Decided {
		if d.covers(n, committed) {
			return true
		}
	}
	return false
}

// covers reports whether the operator's dead-letter decision d applies to the unpublishable event n.
func (d *PoisonNote) covers(n *PoisonNote, committed time.Time) bool {
	switch {
	case d.at == n.at:
		return true
	case d.Scope == Scope{}, d.SameReason && (d.Where != n.Where || kindOf(d.Reason) != kindOf(n.Reason)):
		return false
	case d.Until == 0:
		return !committed.After(d.Time)
	}
	return d.at.Timeline == n.at.Timeline && d.at.CommitLSN <= n.at.CommitLSN && n.at.CommitLSN < d.Until
}

// kindOf strips numbers and quoted characters from a failure reason, so that the reasons of different events can be compared.
func kindOf(reason string) string { return details.ReplaceAllString(reason, "") }

var details = regexp.MustCompile(`\d+|'\\?.[^']*'`)
