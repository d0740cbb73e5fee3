package monitor

import (
	"slices"
	"time"
)

// InFlight updates the status with the events in flight, and returns its state.
func (m *Monitor) InFlight(inflight, oldest int64) State {
	acknowledged, now := m.Acknowledged.Load()+m.LetterParts.Load(), time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if acknowledged != m.lastAcknowledged {
		m.status.LastEvent = now
	}
	if inflight == 0 || acknowledged != m.lastAcknowledged {
		m.status.LastProgress, m.lastAcknowledged = now, acknowledged
	}
	m.status.Inflight, m.status.Oldest = inflight, oldest
	if oldest != 0 {
		m.backlog = backlog{time.UnixMicro(oldest), now}
	}
	m.explainStall(inflight > 0 && time.Since(m.status.LastProgress) > stallExplainedAfter)
	return m.status.State
}

// stallExplainedAfter is how long Kafka may acknowledge nothing before we look for the reason.
const stallExplainedAfter = 5 * time.Second

// explainStall logs why Kafka is not acknowledging events, and adds the reason to the status. The reason may change during a stall, because brokers
// report a timeout first. The caller must hold m.mu.
func (m *Monitor) explainStall(stalled bool) {
	why := m.WhyUnacknowledged(stalled)
	if why != "" && why != m.status.Unanswered && !slices.Contains(m.loggedReasons, why) {
		m.Log.Warn().Str("reason", why).Time("since", m.status.LastProgress).Msg(m.Broker + " does not acknowledge")
		m.loggedReasons = append(m.loggedReasons, why)
	}
	if why == "" {
		m.loggedReasons = nil
	}
	m.status.Unanswered = why
}

// blockage is what must change for the broker to take an event.
type blockage struct {
	why   string
	since time.Time
}

// SetBlocked notes why the broker does not take an event. why is "" once it does.
func (m *Monitor) SetBlocked(why string) {
	now := &blockage{why, time.Now()}
	if before := m.blocked.Load(); before != nil && before.why != "" {
		now.since = before.since
	}
	m.blocked.Store(now)
}

// IsBlocked reports whether the broker keeps refusing an event.
func (m *Monitor) IsBlocked() bool {
	now := m.blocked.Load()
	return now != nil && now.why != ""
}
