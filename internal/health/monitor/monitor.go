// Package monitor has the status and the counters of one bridge. Its sessions write them, and the bridge shows them to operators.
package monitor

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/replication"
)

// Monitor is safe for concurrent use. Set its exported fields before the bridge runs.
type Monitor struct {
	Counters
	Log     zerolog.Logger
	Broker  string // its name for people
	Watcher *guard.Watcher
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
