package saga

import (
	"cmp"
	"slices"
	"time"
)

type step struct {
	Name    string        `json:"name"`
	To      string        `json:"to"`
	Kind    kind          `json:"kind"`
	Timeout time.Duration `json:"timeout_ns"`
	Status  Status        `json:"status"`
	Ran     bool          `json:"ran,omitempty"` // its participant has reported it as done or held, or another reply implies that

	// These serve a step that moves to another participant. To is the address of the last command.
	Moved     bool   `json:"moved,omitempty"` // a command was unanswered when the next one went to another address
	Owner     string `json:"owner,omitempty"` // of a moved step: the address whose effect counts, or "" if its reply had none
	definedTo string
}

func (s *step) is(statuses ...Status) bool { return slices.Contains(statuses, s.Status) }

// wasSent is also true for a step whose command was sent in a commit that is lost.
func (s *step) wasSent() bool { return !s.is(Pending) || s.Ran }

// awaits returns the action whose reply is missing, or "".
func (s *step) awaits() action {
	switch s.Status {
	case Doing:
		return do
	case Confirming:
		return confirm
	case Undoing:
		return undo
	}
	return ""
}

func (s *step) judge(r reply) verdict {
	if r.Result == failed || r.Result == Rejected && s.Kind == retriable {
		if s.awaits() != "" && s.awaits() == r.Action {
			return refused
		}
		return late
	}
	switch {
	case s.is(Doing) && slices.Contains([]Status{Done, Held, Rejected}, r.Result),
		s.is(Doing, Held, Confirming) && r.Result == Expired,
		s.is(Confirming) && r.Result == Confirmed,
		s.is(Undoing) && r.Result == Undone:
		return expected
	case s.is(r.Result, Undoing, Undone, Conflict),
		s.is(Confirming, Confirmed, Expired) && r.Result == Held:
		return late
	}
	return contradictory
}

// isDelayedBy reports whether an outage matters for a step. One of a minute does not prolong a wait of days.
func (s *step) isDelayedBy(outage time.Duration) bool { return outage > s.Timeout/10 }

// timeToRepeat is the time that a participant has to begin a repeated command.
func (s *step) timeToRepeat() time.Duration { return s.Timeout / 2 }

// ranElsewhere is the event in the history for a reply that [step.mayBeSecondEffect]. Its note is the address, if the reply has one.
const ranElsewhere = "may have run elsewhere"

// readdress takes the address of the present definition for the next command. An unanswered command may still wait at the old address,
// and a service with other barriers may run it at any later time.
func (s *step) readdress() {
	to := cmp.Or(s.definedTo, s.To)
	unanswered := !s.is(Pending) && !s.Ran
	if to != s.To && unanswered {
		s.Moved = true
		s.Owner = to
	}
	s.To = to
}

// mayBeSecondEffect reports whether a reply tells of an effect that the saga's commands would neither count nor undo. Replies without an
// address cannot be told apart, so only the one that the saga waits for is taken to be the owner's.
func (s *step) mayBeSecondEffect(r reply, v verdict) bool {
	inEffect := r.Result == Done || r.Result == Held
	switch {
	case !s.Moved || !inEffect:
		return false
	case r.To == "":
		return v != expected
	}
	return r.To != s.Owner
}
