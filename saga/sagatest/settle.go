package sagatest

import (
	"slices"
	"time"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
)

const (
	attempts       = 3       // at a message, before it is a dead letter
	stuckTimeouts  = 3       // Settle gives up after so many timeouts of stuck sagas without a fault
	outageTimeouts = 3       // the length of an Outage
	maxTurns       = 100_000 // more mean that handlers answer each other without an end
)

// run is one call of Settle.
type run struct {
	*Network
	plan                    Plan
	turns                   []string
	queue, swapped, delayed []outbox.Record
	inVain                  int // timeouts of stuck sagas since the last fault

	backlog    []outbox.Record // of an outage. All have the same topic
	outageLeft int             // time limits

	answer     func() error // may be nil
	answerLate bool
}

// turn begins the next turn, and returns its fault, unless that concerns neither a message nor a commit of the turn.
func (r *run) turn(what string) Fault {
	fault := r.plan[len(r.turns)]
	if fault != "" {
		what += " (" + string(fault) + ")"
		r.inVain = 0
	}
	r.turns = append(r.turns, what)
	switch fault {
	case LoseCommits:
		if r.standby == nil {
			r.standby = r.newStandby()
		}
	case Failover:
		r.failOver()
	case LateAnswer:
		r.answerLate = true
	default:
		return fault
	}
	return ""
}

// resumeSteps lets other systems answer, and queues the replies of the steps that were woken.
func (r *run) resumeSteps() {
	if r.answer != nil && !r.answerLate {
		r.must(r.answer())
		r.queue = r.Take()
	}
	if r.hasWokenStep() {
		r.Advance(0)
		r.queue = append(r.queue, r.Take()...)
	}
}

func (r *run) endOutage() {
	r.queue = slices.Concat(r.backlog, r.queue)
	r.backlog = nil
	r.inVain = 0
}

func (r *run) wait(d time.Duration) {
	r.crash = r.turn("timeout")
	r.Advance(d)
	r.crash = ""
	r.outageLeft = max(r.outageLeft-1, 0)
}

func (r *run) deliverNext() {
	m := r.queue[0]
	r.queue, r.swapped = slices.Concat(r.swapped, r.queue[1:]), nil
	if len(r.backlog) > 0 && r.backlog[0].Topic == m.Topic {
		r.backlog = append(r.backlog, m)
		return
	}
	switch fault := r.turn(m.Headers["eventType"]); fault {
	case "":
		r.consume(m)
	case Drop:
	case Swap:
		r.swapped = append(r.swapped, m)
	case Delay:
		r.delayed = append(r.delayed, m)
	case Outage:
		r.endOutage()
		r.backlog = []outbox.Record{m}
		r.outageLeft = outageTimeouts
	case Repeat:
		r.consume(m)
		r.consume(m)
		r.delayed = append(r.delayed, m)
	case CrashBeforeCommit, CrashAfterCommit:
		r.crash = fault
		_ = r.Deliver(m) // a process that has crashed reports nothing
		r.crash = ""
		r.queue = slices.Insert(r.queue, 0, m)
	default:
		r.t.Fatalf("the plan has the unknown fault %q", fault)
	}
}

// consume treats errors as a consumer does.
func (r *run) consume(m outbox.Record) {
	err := r.Deliver(m)
	for attempt := 1; attempt < attempts && err != nil && !subscribe.IsPermanent(err); attempt++ {
		err = r.Deliver(m)
	}
	if err != nil {
		r.t.Logf("dead letter: %v", err)
		r.DeadLetters = append(r.DeadLetters, m)
	}
}
