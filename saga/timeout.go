package saga

import (
	"cmp"
	"fmt"
	"time"
)

const (
	stuckAfter    = 3  // so many timeouts in a row make a saga stuck
	maxWaitFactor = 10 // the wait for a reply grows to this multiple of the step's timeout
	busyDelays    = 5  // so many timeouts of a delayed saga do not count, even if the participant answers only other sagas
	maxDelays     = 10 // so many timeouts of a step that do not count make a saga stuck
)

// delayed is the event in the history for a timeout that does not count.
const delayed = "delayed"

const (
	noticesMissing  = "the timeout notices do not come back: the coordinator's outbox must be published to the topic that its consumer reads for replies"
	delayedTooOften = "the timeout notices come back late, or the participant still has the backlog of that: check the coordinator's walferry and consumer"
)

// mayTurnBack reports whether timeouts can still compensate the saga.
func (p *progress) mayTurnBack() bool { return p.Phase == Running && !p.Decided }

// isDelayedBy reports whether an outage matters for a step. One of a minute does not prolong a wait of days.
func (s *step) isDelayedBy(outage time.Duration) bool { return outage > s.Timeout/10 }

// timeToRepeat is the time that a participant has to begin a repeated command.
func (s *step) timeToRepeat() time.Duration { return s.Timeout / 2 }

func (p *progress) forgetTimeouts() {
	p.Timeouts = 0
	p.Repeated = false
}

// wait returns the time limit of the outgoing message.
func (p *progress) wait() time.Duration {
	return p.outgoing.Timeout * time.Duration(min(p.Timeouts+1, maxWaitFactor))
}

// deadline returns until when a participant may begin the outgoing command, or the zero time if it must run however late it is.
//
// A participant with a backlog begins commands just before their deadline. If that were the end of the last wait, the reply would come too
// late, and the undo would add to the backlog. So the repeat leaves half of its time for the work and the reply.
//
// The commands of a delayed saga get no more than that. New sagas wait behind them, and must still be begun within their own deadline.
func (p *progress) deadline() time.Time {
	if !p.mayTurnBack() {
		return time.Time{}
	}
	s := p.outgoing
	if p.Repeated || s.isDelayedBy(p.Outage) {
		return p.now.Add(s.timeToRepeat())
	}
	return p.now.Add(s.Timeout)
}

// timeOut repeats a command that must succeed, without a limit.
//
// If the saga can still turn back, silence may be the coordinator's own fault. So it only sends a notice to itself, by way of its outbox
// and the topic of the replies. When that has come back, commands are being published, and the earlier replies have been handled.
func (p *progress) timeOut() {
	s := p.current()
	if s == nil {
		return
	}
	p.record(s.Name, "timed out", "")
	p.announce(news{event: stepTimedOut, step: s.Name})
	p.Timeouts++
	overLimit := p.Timeouts >= stuckAfter && p.Problem == ""
	if p.mayTurnBack() {
		if overLimit {
			p.stick("", noticesMissing)
		}
		p.Notice = cmp.Or(p.Notice, p.now)
		p.outgoing = s
		return
	}
	if overLimit {
		p.stick(s.Name, fmt.Sprintf("no reply to %s from %s has arrived, or its handler or OnEnd fails", s.awaits(), s.To))
	}
	p.send(s, s.Status)
}

// receiveNotice repeats the command after its first timeout, and compensates after the second. A timeout that is due to the coordinator's
// own side does not count, and the step has both chances again.
//
// After a failover, steps that look pending may have run and holds may be confirmed, and a compensation would leave that out. So the
// repeats go on, until the participant answers or a person decides.
func (p *progress) receiveNotice(timedOut time.Time, e evidence) {
	s := p.current()
	outdated := s == nil || !p.mayTurnBack() || !p.Notice.Equal(timedOut)
	if outdated {
		return
	}
	if p.Problem == noticesMissing {
		p.clearProblem()
	}
	if !p.lastSent(s).After(e.outageEnded) {
		p.Outage = max(p.Outage, e.outage)
	}
	if p.isOwnFault(s, e) {
		p.startOver(s)
		return
	}
	if p.Problem == delayedTooOften {
		p.clearProblem()
	}
	inDoubt := p.FailedOver && p.first(Pending, Held) != nil
	if p.Repeated && !inDoubt {
		p.compensate(s.Name, "timeout", cmp.Or(p.Problem, s.Name+" timed out"))
		return
	}
	if p.Repeated && p.awaitsAnswer() {
		p.stick(s.Name, "no reply has arrived, and "+laterStepsInDoubt)
	}
	p.Timeouts = 0
	p.Repeated = true
	p.send(s, s.Status)
}

// isOwnFault reports whether an outage of the coordinator's own side, or the backlog of one, explains a timeout.
//
// Soon after an outage, the commands of new sagas queue up too, and all repeats may expire behind them. Later, only the answers for
// delayed sagas are evidence. Those end with the backlog, so a step that never answers is still compensated.
func (p *progress) isOwnFault(s *step, e evidence) bool {
	sent := p.lastSent(s)
	noticeIsLate := e.noticeTook > s.timeToRepeat()
	backlogIsShrinking := e.answered.delayedSaga.After(sent)
	mayStillBeBusy := e.answered.anySaga.After(sent) && p.delays(s) < busyDelays
	participantIsBusy := backlogIsShrinking || mayStillBeBusy
	waitsInBacklog := s.isDelayedBy(p.Outage) && participantIsBusy
	return noticeIsLate || waitsInBacklog
}

func (p *progress) lastSent(s *step) time.Time {
	return p.entry(s.Name, "sent "+string(s.awaits())).latest()
}

// delays returns how many timeouts of a step have not counted.
func (p *progress) delays(s *step) int {
	entry := p.entry(s.Name, delayed)
	if entry.Event == "" {
		return 0
	}
	return entry.Repeats + 1
}

// startOver repeats a command as if it had never timed out.
func (p *progress) startOver(s *step) {
	p.record(s.Name, delayed, "")
	if p.delays(s) >= maxDelays && p.Problem == "" {
		p.stick(s.Name, delayedTooOften)
	}
	p.forgetTimeouts()
	p.send(s, s.Status)
}
