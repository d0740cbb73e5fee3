// Package monitor has the status and the counters of one bridge. Its sessions write them, and the bridge shows them to operators.
package monitor

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/replication"
)

// Monitor is safe for concurrent use. Set its exported fields before the bridge runs.
type Monitor struct {
	Counters
	Log     zerolog.Logger
	Broker  string // its name for people
	Watcher *flow.Watcher
	// WhyUnacknowledged returns why the broker does not acknowledge, if that is known. It looks for a reason while stalled is true.
	WhyUnacknowledged func(stalled bool) string

	Acknowledged atomic.Uint64 // number of events that the sink has acknowledged since the process started
	LetterParts  atomic.Uint64 // number of records of dead letters that it has acknowledged
	Confirmed    atomic.Uint64 // the last LSN that was confirmed to Postgres

	BusyKey     atomic.Pointer[broker.BusyKey]     // see Status.BusyKey
	Concurrency atomic.Pointer[broker.Concurrency] // see Status.Concurrency

	blocked atomic.Pointer[blockage] // nil until the broker has held an event up

	mu               sync.Mutex // guards the following
	status           Record
	kept             *keptHalt // nil unless a halt is shown in place of the state
	lastAcknowledged uint64    // at the session's last call of InFlight
	loggedReasons    []string  // reasons for the current stall that have been logged
	backlog          backlog
}

// Counters are the metrics that sessions count. They are already labeled with the database.
type Counters struct {
	Skipped, IgnoredMessages, DeadLetters, Updated, Lost prometheus.Counter
	IgnoredEvents                                        prometheus.Counter
	CommitToAck                                          prometheus.Observer
	// Rows returns the counters that only a source which reads tables has.
	Rows func() (ignored, changed prometheus.Counter)
	// Outcomes is a broker.Config.Outcomes.
	Outcomes func(endpoint string, outcomes []string) func(outcome, status string)
	// Observer returns a sink.Config.Observe for one sink.
	Observer func() func(topic string, bytes int, latency time.Duration)
}

// Record is what was reported so far. Monitor.Status draws its conclusions from it.
type Record struct {
	Status
	Logged       time.Time            // when LastError was logged
	Checkpointed time.Time            // when Checkpoint was written
	Stored       replication.Progress // of Checkpoint
	Oldest       int64                // commit time (Unix microseconds) of the oldest unacknowledged event, 0 if none
	Waits        string               // explains WaitsFor to people
}

// Record returns a copy of the record.
func (m *Monitor) Record() Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

// Update changes the record. change must not call the Monitor.
func (m *Monitor) Update(change func(*Record)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.status)
}

// Enter sets the state.
func (m *Monitor) Enter(state State) {
	m.Update(func(r *Record) { r.Enter(state) })
}

// BeginSession forgets what the last session has reported of its events.
func (m *Monitor) BeginSession() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastAcknowledged, m.loggedReasons = 0, nil
}

// StandBy notes that another instance holds the source, and logs the message once for each holder.
func (m *Monitor) StandBy(holder, message string) {
	m.Update(func(r *Record) {
		if r.State != OnStandby || r.Holder != holder {
			m.Log.Info().Str("role", "standby").Str("holder", holder).Msg(message)
		}
		r.Holder = holder
		r.Enter(OnStandby)
	})
}

// Enter sets the state, and clears what does not hold in it.
func (r *Record) Enter(state State) {
	if r.State == state {
		return
	}
	r.State, r.Since, r.Hint = state, time.Now(), ""
	r.Local.Halt = nil
	r.Local.Refusal = nil
	if state != Streaming && state != Draining { // these are unknown without a session
		r.Inflight, r.Oldest = 0, 0
		r.WaitsFor = ""
		r.Retention, r.UncheckedSince, r.Synchronous = nil, time.Time{}, false
	}
	if state == Streaming {
		r.Sessions++
		r.LastProgress = time.Now()
		r.Holder = ""
	}
}

// Count returns the value of a counter.
func Count(c prometheus.Counter) int64 {
	var m dto.Metric
	_ = c.Write(&m) // a counter's Write never fails
	return int64(m.GetCounter().GetValue())
}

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

// keptHalt is a halt that outlasts the sessions which try to get past it.
type keptHalt struct {
	at     event.Position
	record Record
}

// KeepHalt makes Status report the present halt until EndHalt, whatever sessions enter meanwhile.
// If a halt is kept already, it keeps the time at which that began.
func (m *Monitor) KeepHalt(at event.Position) {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := &keptHalt{at: at, record: m.status}
	if m.kept != nil {
		kept.record.Since = m.kept.record.Since
	}
	m.kept = kept
}

// KeptHalt returns the position of the halt that is kept, if there is one.
func (m *Monitor) KeptHalt() (at event.Position, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.kept == nil {
		return event.Position{}, false
	}
	return m.kept.at, true
}

// EndHalt makes Status report what the sessions have entered.
func (m *Monitor) EndHalt() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept = nil
}

// shown returns the record as Status reports it. The caller holds the lock.
func (m *Monitor) shown() Record {
	r := m.status
	if m.kept == nil {
		return r
	}
	halt := &m.kept.record
	r.Enter(halt.State)
	r.Since = halt.Since
	r.Hint = halt.Hint
	r.LastError = halt.LastError
	r.Oldest = halt.Oldest
	r.Holder = halt.Holder
	r.Local.Halt = halt.Local.Halt
	return r
}

// Ignored counts a message in the metric and in the status, and logs the first of each entry.
func (m *Monitor) Ignored(prefix string, cause IgnoreCause) {
	m.IgnoredMessages.Inc()
	m.mu.Lock()
	defer m.mu.Unlock()
	entries := m.status.Ignored.recent().All()
	prefix = prefix[:min(len(prefix), ignoredPrefixBytes)]
	same := func(p IgnoredPrefix) bool { return p.Prefix == prefix && p.Reason == cause.Reason }
	if len(entries) >= ignoredEntries && !slices.ContainsFunc(entries, same) {
		prefix = ""
	}
	i := slices.IndexFunc(entries, same)
	if i < 0 {
		i, entries = len(entries), append(entries, IgnoredPrefix{Prefix: strings.Clone(prefix), Reason: cause.Reason, Hint: cause.Hint})
		m.Log.Warn().Str("prefix", prefix).Str("hint", cause.Hint).
			Msg("ignored a logical message, because " + cause.Reason + ". Further ones are only counted, in walferry_messages_ignored_total")
	}
	entries[i].Messages++
	entries[i].Last = time.Now()
	m.status.Ignored = &IgnoredMessages{entries}
}

// Status returns the current status. catchUp supplies the source's part of it.
func (m *Monitor) Status(catchUp func(leads bool) *CatchUp) Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	shown := m.shown()
	s := shown.Status
	if lsn := event.LSN(m.Confirmed.Load()); lsn != 0 {
		s.ConfirmedLSN = lsn.String()
	}
	s.Events, s.DeadLetters = int64(m.Acknowledged.Load()), Count(m.DeadLetters)
	s.IgnoredEvents = Count(m.IgnoredEvents)
	if shown.Oldest != 0 {
		s.Behind = max(0, time.Since(time.UnixMicro(shown.Oldest)).Seconds()) // clock skew against Postgres could make this negative
	}
	switch s.State {
	case OnStandby:
		s.Role, s.Ready = "standby", true
	case Paused: // ready, or else a rollout would wait for the end of the pause
		s.Role, s.Ready, s.Reason = "none", true, string(Paused)
		if s.Pause != nil {
			s.Reason = s.Pause.String()
		}
	case Streaming, Draining:
		s.Role, s.Ready = "leader", true
		idle := time.Since(s.LastProgress)
		stalled := s.Inflight > 0 && idle > stalledAfter
		switch blocked := m.blocked.Load(); {
		case blocked != nil && blocked.why != "":
			why, since := blocked.why, blocked.since
			s.State, s.Since, s.Unanswered = Blocked, since, why
			s.Ready, s.Reason = time.Since(since) <= stalledAfter, m.Broker+" does not take an event: "+why
		case stalled || s.Unanswered != "":
			s.Ready, s.Reason = !stalled, m.Broker+" does not acknowledge"
			if stalled {
				s.Reason += ", " + idle.Round(time.Second).String() + " so far"
			}
			if s.Unanswered != "" {
				s.Reason += ": " + s.Unanswered
			}
		case s.WaitsFor != "":
			s.Ready, s.Reason = false, shown.Waits
		}
	default:
		s.Role, s.Reason = "none", string(s.State)
		if s.LastError != "" {
			s.Reason += ": " + s.LastError
		}
	}
	s.BusyKey = m.BusyKey.Load()
	s.Concurrency = m.Concurrency.Load()
	s.Ignored = s.Ignored.recent().inUTC()
	s.CatchUp = catchUp(s.Role == "leader")
	report := m.Watcher.Report()
	s.addGuard(report)
	s.addLag(report, m.backlog)
	return s
}
