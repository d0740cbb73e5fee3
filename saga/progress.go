package saga

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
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

	// These serve time limits and failovers. Release 0.4.0 drops them when it writes the row.
	Notice     time.Time `json:"notice,omitzero"`       // when the present command timed out, until the notice of that has come back
	Repeated   bool      `json:"repeated,omitempty"`    // the present command was sent again after a notice
	Server     time.Time `json:"server,omitzero"`       // the start time of the Postgres server that wrote the row
	FailedOver bool      `json:"failed_over,omitempty"` // a standby has taken over, and may lack later steps

	// Asked is when the saga has first sent a command after a failover. It identifies the question until that is answered.
	// Release 0.5.0 drops it, and the saga then asks again.
	Asked time.Time `json:"asked,omitzero"`

	// Remaining is how much of the time limit is left after the due time, if that is the time of a repeat.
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

// A step's Timeout says how long the business waits, which may be days. If a consumer gives up a message, the saga does not wait that
// long: it takes an earlier due time, repeats the command then, and returns to its time limit. The repeats are no timeouts. So a fault
// that lasts has the same outcome as without them.

// The pause before a repeat doubles each time that the same message is given up. Each failure leaves a dead letter.
const (
	firstRepeatPause   = 5 * time.Second
	longestRepeatPause = 10 * time.Minute
)

// receiveGivenUp notes that a consumer has given up a message about an action of a step. message names it in the history.
func (p *progress) receiveGivenUp(s *step, a action, message, reason string) {
	event := message + " given up"
	earlier := p.entry(s.Name, event)
	p.record(s.Name, event, reason)
	p.announce(news{event: messageGivenUp, step: s.Name})
	isAwaited := s == p.current() && s.awaits() == a
	hasRepeat := p.Remaining > 0
	if !isAwaited || hasRepeat {
		return
	}
	pause := firstRepeatPause
	for range p.entry(s.Name, event).Repeats {
		pause = min(2*pause, longestRepeatPause)
	}
	// While a consumer tries a message, the timeout notice of its saga waits behind it. If the notice were late each time, no timeout
	// would count, and the saga would become stuck. So a message that has failed before is repeated only if its attempts would end in time.
	var attemptsTook time.Duration
	if earlier.Event != "" {
		attemptsTook = min(p.now.Sub(p.lastSent(s)), p.now.Sub(earlier.latest()))
	}
	if p.now.Add(pause + attemptsTook).Before(p.limit) {
		p.Remaining = p.limit.Sub(p.now.Add(pause))
	}
}

// reachDueTime repeats the command, or times out if the time limit has passed.
func (p *progress) reachDueTime() {
	s := p.current()
	if s != nil && p.Remaining > 0 && p.now.Before(p.limit) {
		p.repeat(s)
		return
	}
	p.timeOut()
}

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
