package saga

import (
	"fmt"
	"slices"
	"time"
)

// progress is the state machine of one saga. It has its own copy of the steps, so a deployment does not change their order or kinds.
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

	// See timeout.go and failover.go for these. Release 0.4.0 drops them when it writes the row.
	Notice     time.Time `json:"notice,omitzero"`       // when the present command timed out, until the notice of that has come back
	Repeated   bool      `json:"repeated,omitempty"`    // the present command was sent again after a notice
	Server     time.Time `json:"server,omitzero"`       // the start time of the Postgres server that wrote the row
	FailedOver bool      `json:"failed_over,omitempty"` // a standby has taken over, and may lack later steps

	// Asked is when the saga has first sent a command after a failover. It identifies the question until that is answered.
	// Release 0.5.0 drops it, and the saga then asks again.
	Asked time.Time `json:"asked,omitzero"`

	// Remaining is how much of the time limit is left after the due time, if that is the time of a repeat: see given_up.go.
	// Release 0.5.0 takes the due time for a timeout.
	Remaining time.Duration `json:"remaining_ns,omitempty"`

	Outage time.Duration `json:"outage_ns,omitempty"` // the longest one of the coordinator's own side that has delayed the saga

	// LastingProblem is a Problem that neither a reply nor the end of the saga removes, only a person. Release 0.4.0 drops it too.
	LastingProblem string `json:"lasting_problem,omitempty"`

	now      time.Time
	limit    time.Time // when the wait for the present reply ends. The row has it as its due time plus Remaining
	outgoing *step     // its command, or its timeout notice, must be committed with this state
	isRepeat bool      // the outgoing message does not restart the time limit
	news     []news    // to log and count after the commit
}

type step struct {
	Name    string        `json:"name"`
	To      string        `json:"to"`
	Kind    kind          `json:"kind"`
	Timeout time.Duration `json:"timeout_ns"`
	Status  Status        `json:"status"`
	Ran     bool          `json:"ran,omitempty"` // its participant has reported it as done or held, or another reply implies that

	// See address.go for these. To is the address of the last command.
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

func (p *progress) state() State {
	if p.Problem != "" {
		return Stuck
	}
	return p.Phase
}

func (p *progress) ended() bool { return p.Phase == Completed || p.Phase == Compensated }

// step returns the step with this name, or nil.
func (p *progress) step(name string) *step {
	i := slices.IndexFunc(p.Steps, func(s step) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	return &p.Steps[i]
}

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

// follow takes the address and the timeout of each step that the present definition still has.
func (p *progress) follow(defined []step) {
	for i := range p.Steps {
		s := &p.Steps[i]
		same := slices.IndexFunc(defined, func(d step) bool { return d.Name == s.Name })
		if same >= 0 {
			s.definedTo = defined[same].To
			s.Timeout = defined[same].Timeout
		}
	}
}

// advance sends the next command, or ends the saga. It does nothing while a reply is missing.
func (p *progress) advance() {
	if p.current() != nil {
		return
	}
	p.forgetTimeouts()
	switch s := p.obstacle(); {
	case s != nil && s.is(Expired) && p.mayLackSteps():
		p.stick(s.Name, "the hold has expired before it was confirmed, and "+laterStepsInDoubt)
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
		p.announce(news{event: sagaCompleted})
	}
}

// backward also undoes a step without a reply, because it may have run, or may still arrive.
func (p *progress) backward() {
	for i, s := range slices.Backward(p.Steps) {
		if s.wasSent() && !s.is(Rejected, Undone) {
			p.send(&p.Steps[i], Undoing)
			return
		}
	}
	p.end(Compensated)
	p.announce(news{event: sagaCompensated})
}

func (p *progress) send(s *step, status Status) {
	s.readdress()
	s.Status = status
	p.outgoing = s
	p.Notice = time.Time{}
	p.record(s.Name, "sent "+string(s.awaits()), "")
}

// repeat sends the present command again, or its timeout notice if that has not come back. It is no timeout, and the time limit runs on.
func (p *progress) repeat(s *step) {
	if p.Notice.IsZero() {
		p.send(s, s.Status)
	}
	p.outgoing = s
	p.isRepeat = true
}

// compensate turns the saga back. The cause is one word for the log, and the reason may have text of a participant or a person.
func (p *progress) compensate(step, cause, reason string) {
	p.Phase = Compensating
	p.Reason = reason
	p.announce(news{event: compensationBegan, step: step, detail: cause})
	p.advance()
}

func (p *progress) end(outcome State) {
	p.Phase = outcome
	p.clearProblem()
	p.record("", string(outcome), "")
}

func (p *progress) stick(step, problem string) {
	p.record(step, string(Stuck), problem)
	if p.Problem == "" {
		p.announce(news{event: sagaStuck, step: step})
	}
	if step != "" {
		problem = step + ": " + problem
	}
	p.Problem = problem
}

func (p *progress) clearProblem() { p.Problem = p.LastingProblem }

func (p *progress) retry(note string) error {
	s := p.current()
	if s == nil {
		return fmt.Errorf("%w: the saga is %s, and has no command to repeat", ErrState, p.state())
	}
	p.recordNote("retried", note)
	p.forgetTimeouts()
	p.send(s, s.Status)
	return nil
}

func (p *progress) isPastPivot() bool {
	return slices.ContainsFunc(p.Steps, func(s step) bool { return s.Kind != compensable && s.wasSent() && !s.is(Expired) })
}

func (p *progress) cancel(note string) error {
	switch {
	case p.Phase == Compensating, p.state() == Compensated: // not if it is stuck after its end: then a step may still have an effect
		return nil
	case p.ended():
		return fmt.Errorf("%w: the saga has ended as %s", ErrState, p.Phase)
	case p.isPastPivot():
		return fmt.Errorf("%w: the pivot was sent, so the saga only goes forward", ErrState)
	case p.Decided && p.obstacle() == nil:
		return fmt.Errorf("%w: the holds are being confirmed", ErrState)
	case p.awaitsAnswer():
		return ErrTryAgain
	}
	p.recordNote("cancelled", note)
	p.clearProblem()
	p.compensate("", "cancelled", "cancelled: "+note)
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
	p.LastingProblem = ""
	p.end(outcome)
	p.announce(news{event: sagaResolved, detail: string(outcome)})
	return nil
}

func (p *progress) announce(n news) { p.news = append(p.news, n) }

// entry returns the entry of the history for an event of a step. It is empty if the event has not happened.
func (p *progress) entry(step, event string) Entry {
	i := slices.IndexFunc(p.History, func(e Entry) bool { return e.Step == step && e.Event == event })
	if i < 0 {
		return Entry{}
	}
	return p.History[i]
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
