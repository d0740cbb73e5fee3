package monitor

import (
	"cmp"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/state"
)

// State is what a bridge is doing.
type State string

// The states of a bridge.
const (
	Starting  State = "starting"         // no session yet
	Waiting   State = "waiting"          // backing off after an error, before the next session
	OnStandby State = "standby"          // waiting for the slot, which another instance holds
	Streaming State = "streaming"        // publishing
	Blocked   State = "blocked"          // as Streaming, but the broker does not take an event, and Status.Reason says what must change
	Draining  State = "draining"         // waiting for the last acknowledgements
	Paused    State = "paused"           // without a session until `walferry resume`
	Stopped   State = "stopped"          // stopped on request
	Failed    State = "failed"           // stopped until an operator fixes the cause
	SlotLost        = State("slot_lost") // stopped: Postgres has removed WAL that the slot needs
	InGap           = State("gap")       // stopped: events may be missing
)

// States has every State.
var States = []State{Starting, Waiting, OnStandby, Streaming, Blocked, Draining, Paused, Stopped, Failed, SlotLost, InGap}

// Halted reports whether the bridge has stopped and needs an operator's intervention.
func (s State) Halted() bool { return s == Failed || s == SlotLost || s == InGap }

// Status is a snapshot of a bridge's state, for operators and health probes. The admin API serves it as JSON.
type Status struct {
	Database string    `json:"database"`
	Slot     string    `json:"slot"`
	Polls    bool      `json:"polls,omitempty"` // the source is poll: there is no slot, and no LSN
	State    State     `json:"state"`
	Role     string    `json:"role"` // "leader" (holds the slot), "standby" (waits for the slot) or "none"
	Since    time.Time `json:"since"`
	Ready    bool      `json:"ready"`
	Reason   string    `json:"reason,omitempty"`        // why the bridge is not ready, or soon will not be
	Hint     string    `json:"hint,omitempty"`          // what the operator should do if the bridge does not recover by itself
	Failing  string    `json:"failing_event,omitempty"` // the position of the oldest event, if that keeps failing and can be given up

	Sessions       int       `json:"sessions"` // Sessions, Events and DeadLetters count from the start of the process
	Events         int64     `json:"events"`   // number of events that Kafka has acknowledged
	DeadLetters    int64     `json:"dead_letters"`
	Inflight       int64     `json:"in_flight_events"`
	Behind         float64   `json:"seconds_behind"` // for how long the oldest undelivered event has waited, 0 if there is none
	ConfirmedLSN   string    `json:"confirmed_lsn"`  // the last LSN confirmed to Postgres
	Checkpoint     string    `json:"checkpoint_lsn,omitempty"`
	LastProgress   time.Time `json:"last_progress,omitzero"` // the last time that Kafka acknowledged an event or none was in flight
	LastEvent      time.Time `json:"last_event,omitzero"`    // when Kafka last acknowledged an event; zero if none since startup
	LastError      string    `json:"last_error,omitempty"`
	LastErrorAt    time.Time `json:"last_error_at,omitzero"`
	Holder         string    `json:"holder,omitempty"`         // the client that holds the slot while this instance is on standby
	WaitsFor       string    `json:"waits_for,omitempty"`      // what holds the events up in Postgres: "standby", "walsender" or "postgres"
	UncheckedSince time.Time `json:"unchecked_since,omitzero"` // last successful check of slot and publication; zero unless overdue
	Lost           string    `json:"lost,omitempty"`           // describes the broker's latest loss of acknowledged events since startup, until it is repaired
	WALStatus      string    `json:"wal_status,omitempty"`
	RestartLag     int64     `json:"restart_lag_bytes"`
	ConfirmedLag   int64     `json:"confirmed_lag_bytes"`
	// Pause is not nil while a pause is stored. The state may be another, such as that of a halted bridge.
	Pause *state.Pause `json:"pause,omitempty"`
	// Progress says whether events move, also if another instance publishes them. It is nil while nothing watches.
	Progress *flow.Judgement `json:"progress,omitempty"`
	// Room is nil if the slot has no limit, or cannot be read.
	Room *flow.Room `json:"room,omitempty"`
	// HeldBackBy is the open transaction that makes the slot keep WAL, or nil.
	HeldBackBy *flow.Transaction `json:"held_back_by,omitempty"`
	// CatchUp is nil with catch_up: off.
	CatchUp *CatchUp `json:"catch_up,omitempty"`
	// Undelivered is nil while the dead letters are not counted, or cannot be read.
	Undelivered *Undelivered `json:"undelivered,omitempty"`
	// Audit is the result of the latest audit. It is nil if the audit is off, or until the store was read.
	Audit *audit.Report `json:"audit,omitempty"`
	// Pruned is nil unless this instance of `walferry run` has pruned, because of the option keep.
	Pruned *Pruned `json:"pruned,omitempty"`
	// Ignored is nil unless this process has ignored logical messages that look like events in the last hour.
	Ignored *IgnoredMessages `json:"ignored_messages,omitempty"`
	// IgnoredEvents counts the events that ignore.topics has left out since the start of the process.
	IgnoredEvents int64 `json:"ignored_events,omitempty"`
	// Synchronous is true if synchronous_standby_names names walferry, so that Postgres treats it as a synchronous standby.
	Synchronous bool `json:"synchronous_standby,omitempty"`
	// BusyKey is nil unless the order of one key limits the speed.
	BusyKey *broker.BusyKey `json:"busy_key,omitempty"`
	// Concurrency is nil unless this instance publishes to a destination that answers requests.
	Concurrency *broker.Concurrency `json:"concurrency,omitempty"`

	// Unanswered is the reason why Kafka is not acknowledging events, if known.
	Unanswered string `json:"unacknowledged_because,omitempty"`
	// Retention is the status of the slot that keeps WAL for replays. It is nil if there is no such slot or it has not been checked yet.
	Retention *RetentionStatus `json:"retention,omitempty"`

	// Local is for `walferry run` itself, and no part of the API.
	Local Local `json:"-"`
}

// stalledAfter is how long events may be in flight without progress before the bridge reports that it is not ready.
const stalledAfter = 30 * time.Second

// SynchronousStandby is the warning shown when Postgres treats walferry as a synchronous standby.
const SynchronousStandby = "synchronous_standby_names takes walferry for a standby: " + SynchronousHarm + "; " +
	"take walferry's name out of that setting"

// SynchronousHarm describes the consequences when Postgres treats walferry as a synchronous standby.
const SynchronousHarm = "a COMMIT in any database may wait for Kafka, or return before a real standby has it"

// addGuard adds the guard's report, which may be nil, to a status that is complete otherwise.
func (s *Status) addGuard(r *flow.Report) {
	if r == nil {
		return
	}
	s.Progress, s.Room, s.HeldBackBy = &r.Progress, r.Room, r.HeldBackBy
	s.WALStatus, s.RestartLag, s.ConfirmedLag = r.WALStatus, r.RestartLag, r.ConfirmedLag
	s.Local.Retained = r.Retained
	s.Local.SeesPostgres = !r.Blind
	s.Progress = flow.Judge(s.facts())
	toldOfLoss := s.State == SlotLost || s.State == InGap
	if s.Progress.Lost() && !toldOfLoss { // nothing else helps before that is fixed
		s.Hint = s.Progress.Cure
	}
	if !s.Progress.Is(flow.Stalled) {
		return
	}
	if s.Ready || s.WaitsFor == string(flow.Walsender) { // or else the session has a more exact reason
		s.Ready, s.Reason = false, s.Progress.Reason
	}
	s.Hint = cmp.Or(s.Hint, s.Progress.Cure)
}

// Undelivered counts the events that the bridge has passed, and that consumers do not have.
type Undelivered struct {
	DeadLetters int64 `json:"open_dead_letters"` // the parked events too
	ParkedKeys  int   `json:"parked_keys"`
}

// RetentionStatus describes the slot that retains WAL for `walferry replay`: how far back it reaches, and what it costs the server.
type RetentionStatus struct {
	Slot       string    `json:"slot"`
	From       string    `json:"from_lsn,omitempty"`   // commits at or after this LSN can be replayed; empty if the slot cannot be read
	FromTime   time.Time `json:"from_time,omitzero"`   // roughly when the oldest replayable event was published
	WAL        int64     `json:"wal_bytes"`            // bytes of WAL that the server retains for the slot
	CatalogAge int64     `json:"catalog_transactions"` // age, in transactions, of the slot's catalog_xmin, which holds back VACUUM
	Problem    string    `json:"problem,omitempty"`
}

// Name returns the name of a state in text for people.
func Name(s State) string {
	if s.Halted() {
		return flow.Halted
	}
	return string(s)
}

// Verdict returns whether events move, according to a status that was just taken. It may be nil.
//
// s.Progress is patient, because alerts and probes follow it. A person who asks also gets what the session knows already.
func Verdict(s *Status) *flow.Judgement {
	f := s.facts()
	f.Instance.Session = s.session()
	return flow.Judge(f)
}

// facts returns what s says about whether events move, apart from its session.
func (s *Status) facts() flow.Facts {
	i := &flow.Instance{Leads: s.Role == "leader", Paused: s.State == Paused, EventFails: s.Failing != "", Refusal: s.Local.Refusal}
	alreadyJudged := s.Progress != nil && s.Progress.Halted
	switch {
	case !s.State.Halted(), alreadyJudged:
	case s.Local.Halt != nil:
		i.Halt = s.Local.Halt
	default: // it is the status of another process
		i.Halt = &flow.Halt{Reason: cmp.Or(s.LastError, s.Reason), Hint: s.Hint}
	}
	deployment := cmp.Or(s.Local.Deployment, flow.Deployment{Database: s.Database})
	return flow.Facts{Deployment: deployment, Told: s.Progress, Instance: i, Pause: s.Pause}
}

func (s *Status) session() *flow.Session {
	session := &flow.Session{PauseStored: s.Pause != nil, Why: s.Reason, FailingStore: s.Local.FailingStore}
	switch {
	case s.State == Blocked:
		session.Blocked = s.Reason
	case s.State == Waiting:
		session.Failure = s.LastError
		session.FailureHint = s.Hint
	case s.Role != "leader":
	case s.WaitsFor == "standby":
		session.WaitsFor = flow.Standby
	case s.WaitsFor == string(flow.Postgres):
		session.WaitsFor = flow.Postgres
	case s.Inflight > 0 && time.Since(s.LastProgress) > stallExplainedAfter:
		session.WaitsFor = flow.Broker
	}
	return session
}

// HintBeside returns the Hint of s if that says more than the next step of a verdict, which may be nil. Otherwise it returns "".
func HintBeside(s *Status, verdict *flow.Judgement) string {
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
func (s *Status) addLag(r *flow.Report, last backlog) {
	if r == nil {
		return
	}
	since := r.Lag.Since
	switch {
	case since.IsZero(), s.LastEvent.After(r.Lag.Seen):
		return
	case s.Inflight > 0 && !s.Polls: // the session knows the oldest commit
		return
	case s.State == OnStandby && !r.Progress.Is(flow.Stalled): // the leader may have delivered what it has not confirmed
		return
	case s.beginsToRead(r):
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

// firstRead is the time that a new session has for its first WAL. It is shorter than the time between
// two samples of the guard.
const firstRead = 3 * time.Second

// beginsToRead reports whether WAL waits only because a bridge starts, resumes or takes over. Such
// WAL need not have an event, because other tables and databases write it too. If it has one, the
// session soon knows its commit time.
func (s *Status) beginsToRead(r *flow.Report) bool {
	isHeldUp := s.WaitsFor != "" || r.Progress.Is(flow.Stalled) || r.Progress.Is(flow.Decoding)
	if s.Polls || isHeldUp { // a polled row that waits is an event
		return false
	}

	sampleIsEarly := r.Lag.Seen.Before(s.Since.Add(firstRead))
	return s.State == Starting || s.State == Streaming && (sampleIsEarly || r.Lag.Longer)
}
