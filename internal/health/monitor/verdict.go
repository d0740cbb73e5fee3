package monitor

import (
	"cmp"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/health/guard"
)

// Name returns the name of a state in text for people.
func Name(s State) string {
	if s.Halted() {
		return guard.Halted
	}
	return string(s)
}

// Verdict returns whether events move, according to a status that was just taken. It may be nil.
//
// s.Progress is patient, because alerts and probes follow it. A person who asks also gets what the session knows already.
func Verdict(s *Status) *guard.Judgement {
	f := s.facts()
	f.Instance.Session = s.session()
	return guard.Judge(f)
}

// facts returns what s says about whether events move, apart from its session.
func (s *Status) facts() guard.Facts {
	i := &guard.Instance{Leads: s.Role == "leader", Paused: s.State == Paused, EventFails: s.Failing != "", Refusal: s.Local.Refusal}
	alreadyJudged := s.Progress != nil && s.Progress.Halted
	switch {
	case !s.State.Halted(), alreadyJudged:
	case s.Local.Halt != nil:
		i.Halt = s.Local.Halt
	default: // it is the status of another process
		i.Halt = &guard.Halt{Reason: cmp.Or(s.LastError, s.Reason), Hint: s.Hint}
	}
	deployment := cmp.Or(s.Local.Deployment, guard.Deployment{Database: s.Database})
	return guard.Facts{Deployment: deployment, Told: s.Progress, Instance: i}
}

func (s *Status) session() *guard.Session {
	session := &guard.Session{PauseStored: s.Pause != nil, Why: s.Reason, FailingStore: s.Local.FailingStore}
	switch {
	case s.State == Blocked:
		session.Blocked = s.Reason
	case s.State == Waiting:
		session.Failure = s.LastError
		session.FailureHint = s.Hint
	case s.Role != "leader":
	case s.WaitsFor == "standby":
		session.WaitsFor = guard.Standby
	case s.WaitsFor == string(guard.Postgres):
		session.WaitsFor = guard.Postgres
	case s.Inflight > 0 && time.Since(s.LastProgress) > stallExplainedAfter:
		session.WaitsFor = guard.Broker
	}
	return session
}

// HintBeside returns the Hint of s if that says more than the next step of a verdict, which may be nil. Otherwise it returns "".
func HintBeside(s *Status, verdict *guard.Judgement) string {
	if verdict == nil || verdict.Cure == "" {
		return s.Hint
	}
	hasOwnHint := s.State == Waiting || s.State == Paused || s.State.Halted() // in other states, it is the step of the patient verdict
	isFromBeforeALoss := s.State == Failed && verdict.Lost()                  // it may offer to give up an event that the repair publishes
	if !hasOwnHint || isFromBeforeALoss || strings.Contains(verdict.Cure, s.Hint) {
		return ""
	}
	return s.Hint
}

// backlog is the commit time of the last event that a session has worked on, and when it did.
type backlog struct{ commit, seen time.Time }

// backlogLasts is how much later than that a wait may begin, and still be that of the same backlog. It covers one sample of the guard.
const backlogLasts = 7 * time.Second

// addLag raises Behind to the time for which the guard has seen events wait. r may be nil.
func (s *Status) addLag(r *guard.Report, last backlog) {
	if r == nil {
		return
	}
	since := r.Lag.Since
	switch {
	case since.IsZero(), s.LastEvent.After(r.Lag.Seen):
		return
	case s.Inflight > 0 && !s.Polls: // the session knows the oldest commit
		return
	case s.State == OnStandby && !r.Progress.Is(guard.Stalled): // the leader may have delivered what it has not confirmed
		return
	}
	if since.Before(last.seen.Add(backlogLasts)) && last.commit.Before(since) {
		since = last.commit
	}
	if stored := s.Local.Stored; r.Lag.Longer && stored != nil && !stored.Moved.IsZero() && stored.Moved.Before(since) {
		since = stored.Moved
	}
	s.Behind = max(s.Behind, time.Since(since).Seconds())
}
