package saga

import (
	"fmt"
	"slices"
	"strings"
)

// verdict is what a reply means for its step.
type verdict int

const (
	late          verdict = iota // it says nothing new
	expected                     // its result is the next status of the step
	refused                      // the command had no effect, and is still needed
	contradictory                // no order of the messages explains it
)

// latePrefix marks a late reply in the history.
const latePrefix = "late "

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

// changedAfterEnd reports whether a result is news to the person who resolved the saga. While a saga runs, an undo covers whatever its step
// reports. After the end, no undo follows.
func (p *progress) changedAfterEnd(s *step, result Status) bool {
	if !p.ended() || !s.is(Undoing, Conflict) || result == failed || result == Rejected {
		return false
	}
	return !slices.ContainsFunc(p.History, func(e Entry) bool {
		return e.Step == s.Name && strings.TrimPrefix(e.Event, latePrefix) == string(result)
	})
}

// receive applies a reply, and reports whether its changes to the data count.
func (p *progress) receive(r reply) (accepted bool, err error) {
	s := p.step(r.Step)
	if s == nil {
		return false, fmt.Errorf("this saga has no step %s", r.Step)
	}
	switch r.Result {
	case waiting:
		p.receiveWaiting(s, r.Asked)
		return false, nil
	case givenUp:
		p.receiveGivenUp(s, r.Action, string(r.Action), r.Reason)
		return false, nil
	}
	verdict, awaited := s.judge(r), s == p.current()
	if verdict == contradictory {
		p.noteLostSteps(s, r.Result)
	}
	answersLostCommand := p.FailedOver && p.Phase == Running && s.is(Pending)
	if answersLostCommand { // the saga catches up, and then gets this reply again
		verdict = late
	}
	if verdict == late && p.changedAfterEnd(s, r.Result) {
		verdict = contradictory
	}
	p.checkAddress(s, r, verdict)
	if verdict == late || verdict == refused && !awaited {
		p.record(s.Name, latePrefix+string(r.Result), r.Reason)
		return false, nil
	}
	p.record(s.Name, string(r.Result), r.Reason)
	outcome := strings.TrimSuffix(string(r.Result)+": "+r.Reason, ": ")
	switch verdict {
	case refused:
		p.stick(s.Name, string(r.Action)+" "+outcome)
		return false, nil
	case contradictory:
		s.Status = Conflict
	default:
		s.Status = r.Result
		s.Ran = s.Ran || s.is(Done, Held)
	}

	if awaited || p.obstacle() != nil {
		p.clearProblem() // advance finds an obstacle again
	}
	expiredInTime := s.is(Expired) && !p.Decided && !p.isPastPivot() && !p.mayLackSteps()
	switch {
	case p.ended(): // even a result that fits the outcome: the person who resolved the saga may have done the same by hand
		p.stick(s.Name, fmt.Sprintf("reported %s after the saga had ended as %s", r.Result, p.Phase))
	case p.Phase == Running && (s.is(Rejected) || expiredInTime):
		p.compensate(s.Name, string(r.Result), s.Name+" "+outcome)
	default:
		p.advance()
	}
	return s.is(Done, Held), nil
}

// receiveDeadLetter notes a reply that could not be applied. It matters if a step may still have something to report.
func (p *progress) receiveDeadLetter(reason string) {
	p.record("", "dead letter", reason)
	isNews := p.Problem == "" || p.awaitsAnswer()
	if isNews && p.first(Doing, Held, Confirming, Undoing) != nil {
		p.stick("", "a reply has become a dead letter: "+reason)
	}
}
