package saga

import "cmp"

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

// checkAddress makes the saga stuck if a moved step may have a second effect. The saga goes on, but only a person can remove that effect.
func (p *progress) checkAddress(s *step, r reply, v verdict) {
	if !s.mayBeSecondEffect(r, v) {
		if r.To == "" && v == expected {
			s.Owner = ""
		}
		return
	}
	reported := r.To != "" && p.entry(s.Name, ranElsewhere).Note == r.To
	if reported {
		return
	}
	p.record(s.Name, ranElsewhere, r.To)
	p.stick(s.Name, "the step was sent to several addresses, and "+cmp.Or(r.To, "one of them")+" has reported it as "+string(r.Result)+
		": it may have run twice or not be undone, so check each participant, and resolve the saga")
	p.LastingProblem = p.Problem
}
