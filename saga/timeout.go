package saga

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	stuckAfter    = 3  // so many timeouts in a row make a saga stuck
	maxWaitFactor = 10 // the wait for a reply grows to this multiple of the step's timeout
)

const (
	noticesMissing    = "the timeout notices do not come back: the coordinator's outbox must be published to the topic that its consumer reads for replies"
	laterStepsInDoubt = "no reply has arrived, and later steps may have run before a failover of the coordinator's database: cancel only if they have not"
)

// mayTurnBack reports whether timeouts can still compensate the saga.
func (p *progress) mayTurnBack() bool { return p.Phase == Running && !p.Decided }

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
func (p *progress) deadline() time.Time {
	if !p.mayTurnBack() {
		return time.Time{}
	}
	allowed := p.outgoing.Timeout
	if p.Repeated {
		allowed /= 2
	}
	return p.now.Add(allowed)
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

// receiveNotice repeats the command after its first timeout, and compensates after the second.
//
// After a failover, steps that look pending may have run and holds may be confirmed, and a compensation would leave that out. So the
// repeats go on, until the participant answers or a person decides.
func (p *progress) receiveNotice(timedOut time.Time) {
	s := p.current()
	outdated := s == nil || !p.mayTurnBack() || !p.Notice.Equal(timedOut)
	if outdated {
		return
	}
	if p.Problem == noticesMissing {
		p.clearProblem()
	}
	inDoubt := p.FailedOver && p.first(Pending, Held) != nil
	if p.Repeated && !inDoubt {
		p.compensate(s.Name, "timeout", cmp.Or(p.Problem, s.Name+" timed out"))
		return
	}
	if p.Repeated && p.Problem == "" {
		p.stick(s.Name, laterStepsInDoubt)
	}
	p.Timeouts = 0
	p.Repeated = true
	p.send(s, s.Status)
}

// moveTo notes the server that has the row now. If that is another one, the reply to a repeat may have been handled in a commit that is
// lost, so the repeat does not count. If it was running already when the row was written, it was a standby then.
func (p *progress) moveTo(server time.Time) {
	if p.Server.Equal(server) {
		return
	}
	writtenSinceItsStart := slices.ContainsFunc(p.History, func(e Entry) bool { return e.At.After(server) || e.Last.After(server) })
	if !p.Server.IsZero() && writtenSinceItsStart {
		p.FailedOver = true
	}
	p.Repeated = false
	p.Server = server
}
