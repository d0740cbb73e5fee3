package bridge

import (
	"time"

	"github.com/walferry/walferry/internal/guard"
)

// judgePolling sets Progress in a status that is complete otherwise. Without a slot, only the holder of the lease knows whether events move.
func (s *Status) judgePolling() {
	p := &guard.Progress{Verdict: guard.Stalled, Side: guard.Bridge, Reason: s.Reason, Cure: s.Hint, Seconds: time.Since(s.Since).Seconds()}
	switch {
	case s.State == Paused:
		p = &guard.Progress{Verdict: guard.Paused}
	case s.State == OnStandby:
		p = &guard.Progress{Verdict: guard.Unknown, Reason: "only the holder of the lease knows"}
	case s.Role == "leader" && s.Ready:
		p = &guard.Progress{Verdict: guard.Flowing, Seconds: time.Since(s.LastProgress).Seconds()}
	case s.Role == "leader" && s.Reason == s.waits:
		p.Side, p.Seconds = guard.Store, time.Since(s.waitsSince).Seconds()
	case s.Role == "leader":
		p.Side, p.Seconds = guard.Broker, time.Since(s.LastProgress).Seconds()
	case !s.State.Halted() && p.Seconds < stalledAfter.Seconds():
		p = &guard.Progress{Verdict: guard.Unknown, Reason: s.Reason}
	}
	s.Progress = p
}

// reportWait makes the bridge not ready while Postgres holds the poller up.
func (s *pollSession) reportWait(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reason != "" && s.status.WaitsFor == "" {
		s.log.Warn().Msg(reason)
		s.status.waitsSince = time.Now()
	}
	if s.status.WaitsFor, s.status.waits = "", reason; reason != "" {
		s.status.WaitsFor = "postgres"
	}
}
