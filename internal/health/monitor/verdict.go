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
func Verdict(s *Status) *guard.Judgement { return WithFailing(verdict(s), s) }

// WithFailing returns j with the advice about the event that keeps failing in s, if there is one. Both may be nil.
func WithFailing(j *guard.Judgement, s *Status) *guard.Judgement {
	const advice = "If one event is at fault, `walferry dlq show` names the event"
	fails := s != nil && s.Failing != "" && !s.State.Halted()
	waits := j.Is(guard.Stalled) || j.Is(guard.Unknown)
	if !fails || !waits || strings.HasSuffix(j.Cure, advice) {
		return j
	}
	advised := *j
	advised.Cure = strings.TrimPrefix(j.Cure+". "+advice, ". ")
	return &advised
}

func verdict(s *Status) *guard.Judgement {
	p := s.Progress
	judge := func(v guard.Verdict, side guard.Side, cause, cure string) *guard.Judgement {
		cause = strings.Join(strings.Fields(cause), " ")
		return &guard.Judgement{Verdict: v, Side: side, Seconds: cmp.Or(p, &guard.Judgement{}).Seconds, Reason: cause, Cure: cure, Halted: s.State.Halted()}
	}
	leads := s.Role == "leader"
	switch {
	case p.Lost():
		return p
	case s.State.Halted():
		return judge(guard.Stalled, guard.Bridge, cmp.Or(s.LastError, s.Reason), s.Hint)
	case s.State == Blocked:
		return judge(guard.Stalled, guard.Broker, s.Reason, "correct that; walferry then continues by itself")
	case p.Is(guard.Stalled), p.Is(guard.Decoding), p.Is(guard.Paused) && s.Pause != nil:
		return p
	case s.State == Paused:
		return &guard.Judgement{Verdict: guard.Paused}
	case s.State == Waiting:
		return judge(guard.Unknown, guard.Bridge, "the last session has failed: "+s.LastError, s.Hint)
	case leads && s.WaitsFor == "standby":
		return judge(guard.Stalled, guard.Standby, s.Reason, "")
	case leads && s.WaitsFor == string(guard.Postgres):
		return judge(guard.Stalled, guard.Postgres, s.Reason, "")
	case leads && s.Inflight > 0 && time.Since(s.LastProgress) > stallExplainedAfter:
		return judge(guard.Stalled, guard.Broker, guard.Unacknowledged, guard.RepairBroker)
	case p.Is(guard.Paused):
		return judge(guard.Unknown, "", "the pause has just ended", "")
	}
	return p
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
