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

// Settle delivers messages until each saga has ended or stays stuck. Whenever none is left, it moves the clock to the next time limit.
// It returns a line for each turn. The plan may be nil.
func (n *Network) Settle(plan Plan) (turns []string) {
	n.t.Helper()
	return n.settle(plan, nil)
}

func (n *Network) settle(plan Plan, answer func() error) (turns []string) {
	n.t.Helper()
	defer func() { n.standby = nil }()
	r := run{Network: n, plan: plan, answer: answer}
	for len(r.turns) < maxTurns {
		if n.standby != nil && n.standby.takeOver {
			n.failOver()
		}
		r.queue = append(r.queue, n.Take()...)
		if len(r.queue) == 0 {
			r.resumeSteps()
		}
		if len(r.queue) > 0 {
			r.deliverNext()
			continue
		}
		limits, allStuck := n.waiting()
		switch {
		case len(r.backlog) > 0 && (r.outageLeft == 0 || len(limits) == 0):
			r.endOutage()
		case !allStuck:
			r.wait(slices.Min(limits))
		case len(limits) > 0 && (r.inVain < stuckTimeouts || len(r.backlog) > 0):
			r.inVain++
			r.wait(slices.Min(limits))
		case r.answerLate:
			r.answerLate = false
			r.inVain = 0
		case len(r.swapped)+len(r.delayed) > 0:
			r.queue = slices.Concat(r.swapped, r.delayed)
			r.swapped, r.delayed = nil, nil
		default:
			return r.turns
		}
	}
	n.t.Fatalf("the services still send messages after %d turns", maxTurns)
	return nil
}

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
