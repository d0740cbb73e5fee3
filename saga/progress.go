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

// progress is the state machine of one saga. It has its own copy of the steps, so a deployment does not change a running saga.
// The exported fields are stored.
type progress struct {
	Phase    State             `json:"phase"` // never Stuck: a saga in any phase can have a Problem
	Steps    []step            `json:"steps"`
	Decided  bool              `json:"decided,omitempty"`  // the pivot or a confirm was sent
	Timeouts int               `json:"timeouts,omitempty"` // of the present command
	Reason   string            `json:"reason,omitempty"`
	Problem  string            `json:"problem,omitempty"`
	Headers  map[string]string `json:"headers,omitempty"` // those of the start, such as the trace
	History  []Entry           `json:"history"`

	now      time.Time
	outgoing *step // its command must be committed with this state
}

type step struct {
	Name    string        `json:"name"`
	To      string        `json:"to"`
	Kind    kind          `json:"kind"`
	Timeout time.Duration `json:"timeout_ns"`
	Status  Status        `json:"status"`
	Ran     bool          `json:"ran,omitempty"` // its participant has reported it as done or held
}

func (s *step) is(statuses ...Status) bool { return slices.Contains(statuses, s.Status) }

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

func (p *progress) state() State {
	if p.Problem != "" {
		return Stuck
	}
	return p.Phase
}

func (p *progress) ended() bool { return p.Phase == Completed || p.Phase == Compensated }

// first returns the first step that has one of the statuses, or nil.
func (p *progress) first(statuses ...Status) *step {
	for i := range p.Steps {
		if p.Steps[i].is(statuses...) {
			return &p.Steps[i]
		}
	}
	return nil
}

// obstacle returns the step that keeps a running saga from ever completing, or nil. Such a saga sends nothing until a person decides.
func (p *progress) obstacle() *step {
	if p.Phase != Running {
		return nil
	}
	return p.first(Expired, Conflict)
}

// current returns the step whose time limit is running, or nil.
func (p *progress) current() *step {
	switch {
	case p.ended() || p.obstacle() != nil:
		return nil
	case p.Phase == Compensating:
		return p.first(Undoing)
	}
	return p.first(Doing, Confirming)
}

// advance sends the next command, or ends the saga. It does nothing while a reply is missing.
func (p *progress) advance() {
	if p.current() != nil {
		return
	}
	p.Timeouts = 0
	switch s := p.obstacle(); {
	case s != nil && s.is(Expired):
		p.stick(s.Name, "the hold has expired before it was confirmed")
	case s != nil:
		p.stick(s.Name, "a reply contradicts what was known of this step")
	case p.Phase == Running:
		p.forward()
	default:
		p.backward()
	}
}

// forward confirms holds as soon as no step is left that could be rejected.
func (p *progress) forward() {
	next, held := p.first(Pending), p.first(Held)
	switch {
	case held != nil && (next == nil || next.Kind == retriable):
		p.Decided = true
		p.send(held, Confirming)
	case next != nil:
		p.Decided = next.Kind != compensable
		p.send(next, Doing)
	default:
		p.end(Completed)
	}
}

// backward also undoes a step without a reply, because it may have run, or may still arrive.
func (p *progress) backward() {
	for i, s := range slices.Backward(p.Steps) {
		if !s.is(Pending, Rejected, Undone) {
			p.send(&p.Steps[i], Undoing)
			return
		}
	}
	p.end(Compensated)
}

func (p *progress) send(s *step, status Status) {
	s.Status, p.outgoing = status, s
	p.record(s.Name, "sent "+string(s.awaits()), "")
}

// wait returns the time limit of the outgoing command.
func (p *progress) wait() time.Duration {
	return p.outgoing.Timeout * time.Duration(min(p.Timeouts+1, maxWaitFactor))
}

func (p *progress) compensate(reason string) {
	p.Phase, p.Reason = Compensating, reason
	p.advance()
}

func (p *progress) end(outcome State) {
	p.Phase, p.Problem = outcome, ""
	p.record("", string(outcome), "")
}

func (p *progress) stick(step, problem string) {
	p.record(step, string(Stuck), problem)
	if step != "" {
		problem = step + ": " + problem
	}
	p.Problem = problem
}

// timeOut turns the saga back if it still can. Otherwise it repeats the command, without a limit.
func (p *progress) timeOut() {
	s := p.current()
	if s == nil {
		return
	}
	p.record(s.Name, "timed out", "")
	if p.Phase == Running && !p.Decided {
		p.compensate(cmp.Or(p.Problem, s.Name+" timed out"))
		return
	}
	p.Timeouts++
	if p.Timeouts >= stuckAfter && p.Problem == "" {
		p.stick(s.Name, fmt.Sprintf("no reply to %s from %s has arrived, or its handler or OnEnd fails", s.awaits(), s.To))
	}
	p.send(s, s.Status)
}

func (p *progress) retry(note string) error {
	s := p.current()
	if s == nil {
		return fmt.Errorf("%w: the saga is %s, and has no command to repeat", ErrState, p.state())
	}
	p.recordNote("retried", note)
	p.Timeouts = 0
	p.send(s, s.Status)
	return nil
}

func (p *progress) cancel(note string) error {
	pastPivot := slices.ContainsFunc(p.Steps, func(s step) bool { return s.Kind != compensable && !s.is(Pending, Expired) })
	switch {
	case p.ended():
		return fmt.Errorf("%w: the saga has ended as %s", ErrState, p.Phase)
	case p.Phase == Compensating:
		return fmt.Errorf("%w: the compensation has begun already", ErrState)
	case pastPivot:
		return fmt.Errorf("%w: the pivot was sent, so the saga only goes forward", ErrState)
	case p.Decided && p.obstacle() == nil:
		return fmt.Errorf("%w: the holds are being confirmed", ErrState)
	}
	p.recordNote("cancelled", note)
	p.Problem = ""
	p.compensate("cancelled: " + note)
	return nil
}

func (p *progress) resolve(outcome State, note string) error {
	switch {
	case outcome != Completed && outcome != Compensated:
		return fmt.Errorf("%w: the outcome must be completed or compensated", ErrInvalid)
	case p.state() != Stuck:
		return fmt.Errorf("%w: the saga is %s, and only a stuck one can be resolved", ErrState, p.state())
	}
	p.recordNote("resolved", note)
	p.end(outcome)
	return nil
}

// record adds to the history what the saga has done or seen.
func (p *progress) record(step, event, reason string) {
	same := slices.IndexFunc(p.History, func(e Entry) bool { return e.Step == step && e.Event == event })
	p.addEntry(same, Entry{Step: step, Event: event, Note: reason})
}

// recordNote adds to the history what a person has done. Each different note is kept.
func (p *progress) recordNote(event, note string) {
	same := slices.IndexFunc(p.History, func(e Entry) bool { return e.Event == event && e.Note == note })
	p.addEntry(same, Entry{Event: event, Note: note})
}

func (p *progress) addEntry(same int, entry Entry) {
	if same < 0 {
		entry.At = p.now
		p.History = append(p.History, entry)
		return
	}
	first := &p.History[same]
	first.Note, first.Last = entry.Note, p.now
	first.Repeats++
}
