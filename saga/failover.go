package saga

// A standby that takes over may lack the last commits. The row of a saga is then behind its participants: steps that look pending may have
// run, even the pivot. So the saga repeats its command at once. A stored reply lets it catch up by one step, and proves nothing about the
// next. Only the answer that the step still waits proves that no later one has run.

import (
	"cmp"
	"slices"
	"time"
)

const laterStepsInDoubt = "later steps may have run before a failover of the coordinator's database: cancel only if they have not"

// moveTo notes that the row is on another server now, or that its server was restarted. The reply to a repeat may have been handled in a
// commit that is lost, so the repeat does not count.
//
// promoted is false if the server does not say whether it was a standby. It was one if it was running already when the row was written.
func (p *progress) moveTo(server time.Time, promoted bool) {
	writtenSinceItsStart := slices.ContainsFunc(p.History, func(e Entry) bool { return e.latest().After(server) })
	if !p.Server.IsZero() && (promoted || writtenSinceItsStart) {
		p.FailedOver = true
		p.Asked = time.Time{}
	}
	p.Repeated = false
	p.Server = server
}

// mayLackSteps reports whether a step that looks pending may have run in commits that are lost. A compensation would leave its effect.
func (p *progress) mayLackSteps() bool { return p.FailedOver && p.first(Pending) != nil }

// mustAsk reports whether the saga has not asked its participant since the last failover.
func (p *progress) mustAsk() bool { return p.FailedOver && p.Asked.IsZero() && p.current() != nil }

// askAfterFailover follows each change of the saga. If that has sent a command anyway, the command is the question.
func (p *progress) askAfterFailover() {
	if !p.mustAsk() {
		return
	}
	s := p.current()
	p.Asked = p.now
	p.record(s.Name, "asked after a failover", "")
	if p.outgoing == nil {
		p.repeat(s)
	}
}

// receiveWaiting ends the doubt, if the reply answers the present question. An older answer may be from before the commits that are lost.
func (p *progress) receiveWaiting(s *step, asked time.Time) {
	isAwaited := s == p.current() && s.is(Doing)
	answersQuestion := !asked.IsZero() && asked.Equal(p.Asked)
	if !isAwaited || !answersQuestion {
		p.record(s.Name, latePrefix+string(waiting), "")
		return
	}
	p.record(s.Name, string(waiting), "")
	p.FailedOver = false
	p.Asked = time.Time{}
	if p.mayTurnBack() {
		p.clearProblem()
	}
}

// awaitsAnswer reports whether the saga still finds out how far it has come. If it becomes stuck meanwhile, a person decides. A problem
// from before the failover does not count, because the lost commits may have solved it.
func (p *progress) awaitsAnswer() bool {
	if !p.FailedOver || p.current() == nil {
		return false
	}
	if p.Asked.IsZero() || p.Problem == "" {
		return true
	}
	stuckSinceAsked := slices.ContainsFunc(p.History, func(e Entry) bool { return e.Event == string(Stuck) && !e.latest().Before(p.Asked) })
	return !stuckSinceAsked
}

// noteLostSteps marks the pending steps that must have run, for a step to have this result. So a compensation includes them, and none
// begins if the pivot is among them.
func (p *progress) noteLostSteps(reported *step, result Status) {
	isEarlier := true
	for i := range p.Steps {
		s := &p.Steps[i]
		isEarlier = isEarlier && s != reported
		hasEffect := s == reported && slices.Contains([]Status{Done, Held, Confirmed}, result)
		precedesConfirms := result == Confirmed && s.Kind != retriable
		mustHaveRun := isEarlier || hasEffect || precedesConfirms
		if s.is(Pending) && mustHaveRun {
			s.Ran = true
		}
	}
}

// latest returns when the event has last happened.
func (e Entry) latest() time.Time { return cmp.Or(e.Last, e.At) }
