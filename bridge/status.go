package bridge

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/replication"
)

// State is what a bridge is doing.
type State string

// The states of a bridge.
const (
	Starting  State = "starting"  // no session yet
	Waiting   State = "waiting"   // backing off after an error, before the next session
	OnStandby State = "standby"   // waiting for the slot, which another instance holds
	Streaming State = "streaming" // publishing
	Blocked   State = "blocked"   // as Streaming, but the broker does not take an event, and Status.Reason says what must change
	Draining  State = "draining"  // waiting for the last acknowledgements
	Paused    State = "paused"    // without a session until `walferry resume`
	Stopped   State = "stopped"   // stopped on request
	Failed    State = "failed"    // stopped until an operator fixes the cause
	SlotLost        = State(Lost) // stopped: Postgres has removed WAL that the slot needs
	InGap           = State(Gap)  // stopped: events may be missing
)

var states = []State{Starting, Waiting, OnStandby, Streaming, Blocked, Draining, Paused, Stopped, Failed, SlotLost, InGap}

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
	Reason   string    `json:"reason,omitempty"` // why the bridge is not ready, or soon will not be
	Hint     string    `json:"hint,omitempty"`   // what the operator should do if the bridge does not recover by itself

	Sessions       int       `json:"sessions"` // Sessions, Events and DeadLetters count from the start of the process
	Events         int64     `json:"events"`   // number of events that Kafka has acknowledged
	DeadLetters    int64     `json:"dead_letters"`
	Inflight       int64     `json:"in_flight_events"`
	Behind         float64   `json:"seconds_behind"` // seconds since the oldest unacknowledged event was committed, 0 if there is none
	ConfirmedLSN   string    `json:"confirmed_lsn"`  // the last LSN confirmed to Postgres
	Checkpoint     string    `json:"checkpoint_lsn,omitempty"`
	LastProgress   time.Time `json:"last_progress,omitzero"` // the last time that Kafka acknowledged an event or none was in flight
	LastEvent      time.Time `json:"last_event,omitzero"`    // when Kafka last acknowledged an event; zero if none since startup
	LastError      string    `json:"last_error,omitempty"`
	LastErrorAt    time.Time `json:"last_error_at,omitzero"`
	Holder         string    `json:"holder,omitempty"`         // the client that holds the slot while this instance is on standby
	WaitsFor       string    `json:"waits_for,omitempty"`      // what is holding up Postgres' stream: "standby" or "walsender"; with polling, "postgres"
	UncheckedSince time.Time `json:"unchecked_since,omitzero"` // last successful check of slot and publication; zero unless overdue
	Lost           string    `json:"lost,omitempty"`           // describes Kafka's latest loss of acknowledged events since startup
	WALStatus      string    `json:"wal_status,omitempty"`
	RestartLag     int64     `json:"restart_lag_bytes"`
	ConfirmedLag   int64     `json:"confirmed_lag_bytes"`
	// Pause is not nil while a pause is stored. The state may be another, such as that of a halted bridge.
	Pause *Pause `json:"pause,omitempty"`
	// Progress says whether events move, also if another instance publishes them. It is nil while nothing watches.
	Progress *guard.Progress `json:"progress,omitempty"`
	// Room is nil if the slot has no limit, or cannot be read.
	Room *guard.Room `json:"room,omitempty"`
	// HeldBackBy is the open transaction that makes the slot keep WAL, or nil.
	HeldBackBy *guard.Transaction `json:"held_back_by,omitempty"`
	// CatchUp is nil with catch_up: off.
	CatchUp *catchup.Status `json:"catch_up,omitempty"`
	// Undelivered is nil while the dead letters are not counted, or cannot be read.
	Undelivered *Undelivered `json:"undelivered,omitempty"`
	// Ignored is nil unless this process has ignored logical messages that look like events in the last hour.
	Ignored *IgnoredMessages `json:"ignored_messages,omitempty"`
	// Synchronous is true if synchronous_standby_names matches walferry, so that Postgres treats it as a synchronous standby.
	Synchronous bool `json:"synchronous_standby,omitempty"`
	// Unanswered is the reason why Kafka is not acknowledging events, if known.
	Unanswered string `json:"unacknowledged_because,omitempty"`
	// Retention is the status of the slot that keeps WAL for replays. It is nil if there is no such slot or it has not been checked yet.
	Retention    *RetentionStatus `json:"retention,omitempty"`
	logged       time.Time        // when LastError was logged
	checkpointed time.Time        // when Checkpoint was written
	oldest       int64            // commit time (Unix microseconds) of the oldest unacknowledged event, 0 if none
	waits        string           // human-readable explanation of WaitsFor

	stored replication.Progress // of Checkpoint
}

// stalledAfter is how long events may be in flight without progress before the bridge reports that it is not ready.
const stalledAfter = 30 * time.Second

const waitsForStandby = "Postgres sends nothing until the standbys that synchronized_standby_slots names have the WAL: start the standby, or take its slot out of that setting"

const waitsForWalsender = "Postgres sends nothing for longer than wal_sender_timeout, but its walsender, pid %s, is busy: before Postgres 16 it says nothing while it decodes " +
	"a large transaction without events, such as REFRESH MATERIALIZED VIEW or a rewrite of a table; if it uses no CPU, it hangs: SELECT pg_terminate_backend(%[1]s)"

// SynchronousStandby is the warning shown when Postgres treats walferry as a synchronous standby.
const SynchronousStandby = "synchronous_standby_names takes walferry for a standby: " + SynchronousHarm + "; " +
	"name the standbys instead of *: ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (standby1)'; SELECT pg_reload_conf()"

// SynchronousHarm describes the consequences when Postgres treats walferry as a synchronous standby.
const SynchronousHarm = "a COMMIT in any database may wait for Kafka, or return before a real standby has it"

// Status returns the current status.
func (b *Bridge) Status() Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.status
	if lsn := event.LSN(b.confirmed.Load()); lsn != 0 {
		s.ConfirmedLSN = lsn.String()
	}
	s.Events, s.DeadLetters = int64(b.acknowledged.Load()), count(b.deadLetters)
	if s.oldest != 0 {
		s.Behind = max(0, time.Since(time.UnixMicro(s.oldest)).Seconds()) // clock skew against Postgres could make this negative
	}
	switch s.State {
	case OnStandby:
		s.Role, s.Ready = "standby", true
	case Paused: // ready, or else a rollout would wait for the end of the pause
		if s.Role, s.Ready, s.Reason = "none", true, string(Paused); s.Pause != nil {
			s.Reason = s.Pause.String()
		}
	case Streaming, Draining:
		s.Role, s.Ready = "leader", true
		idle := time.Since(s.LastProgress)
		stalled := s.Inflight > 0 && idle > stalledAfter
		switch blocked := b.blocked.Load(); {
		case blocked != nil && blocked.why != "":
			why, since := blocked.why, blocked.since
			s.State, s.Since, s.Unanswered = Blocked, since, why
			s.Ready, s.Reason = time.Since(since) <= stalledAfter, b.options.Sink.Name()+" does not take an event: "+why
		case stalled || s.Unanswered != "":
			s.Ready, s.Reason = !stalled, b.options.Sink.Name()+" does not acknowledge"
			if stalled {
				s.Reason += ", " + idle.Round(time.Second).String() + " so far"
			}
			if s.Unanswered != "" {
				s.Reason += ": " + s.Unanswered
			}
		case s.WaitsFor != "":
			s.Ready, s.Reason = false, s.waits
		}
	default:
		s.Role, s.Reason = "none", string(s.State)
		if s.LastError != "" {
			s.Reason += ": " + s.LastError
		}
	}
	s.Ignored = s.Ignored.recent()
	s.CatchUp = b.catchUp.Status(s.Role == "leader")
	s.addGuard(b.watcher.Report())
	return s
}

func (b *Bridge) enter(state State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.enterLocked(state)
}

func (b *Bridge) enterLocked(state State) {
	if b.status.State == state {
		return
	}
	b.status.State, b.status.Since, b.status.Hint = state, time.Now(), ""
	if state != Streaming && state != Draining { // these are unknown without a session
		b.status.Inflight, b.status.oldest = 0, 0
		b.status.WaitsFor = ""
		b.status.Retention, b.status.UncheckedSince, b.status.Synchronous = nil, time.Time{}, false
	}
	if state == Streaming {
		b.status.Sessions++
		b.status.LastProgress = time.Now()
		b.status.Holder = ""
	}
}

// tick updates status and metrics. Feedback calls it ten times a second.
func (s *session) tick(confirmed event.LSN) {
	s.confirmed.Store(uint64(confirmed))
	// Even in a backlog, there may briefly be no event in flight. Then the lag is measured from the last acknowledged transaction.
	checked := s.report(s.inflight.Pending(), cmp.Or(s.inflight.Oldest(), s.lastCommit.Swap(0))) == Streaming // before that, a gap may still be found
	if until := s.options.Until; until != 0 && replication.Reached(confirmed, until) && checked {
		s.reached()
	}
}

// report updates the status with the events in flight, and returns its state.
func (s *session) report(inflight, oldest int64) State {
	acknowledged, now := s.acknowledged.Load()+s.letterParts.Load(), time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if acknowledged != s.lastAcknowledged {
		s.status.LastEvent = now
	}
	if inflight == 0 || acknowledged != s.lastAcknowledged {
		s.status.LastProgress, s.lastAcknowledged = now, acknowledged
	}
	s.status.Inflight, s.status.oldest = inflight, oldest
	s.explainStall(inflight > 0 && time.Since(s.status.LastProgress) > stallExplainedAfter)
	return s.status.State
}

// stallExplainedAfter is how long Kafka may acknowledge nothing before we look for the reason.
const stallExplainedAfter = 5 * time.Second

// explainStall logs why Kafka is not acknowledging events, and adds the reason to the status. The reason may change during a stall, because brokers
// report a timeout first. The caller must hold s.mu.
func (s *session) explainStall(stalled bool) {
	why := s.options.WhyUnacknowledged(stalled)
	if why != "" && why != s.status.Unanswered && !slices.Contains(s.loggedReasons, why) {
		s.log.Warn().Str("reason", why).Time("since", s.status.LastProgress).Msg(s.options.Sink.Name() + " does not acknowledge")
		s.loggedReasons = append(s.loggedReasons, why)
	}
	if why == "" {
		s.loggedReasons = nil
	}
	s.status.Unanswered = why
}

// checkpointed is called after checkpoint c has been written, and updates the status.
func (s *session) checkpointed(c *checkpoint.Checkpoint) {
	s.replaceStaleWalsender(c)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remember(c)
	s.status.Checkpoint, s.status.checkpointed, s.status.stored = c.Pos.String(), c.Time, c.Progress()
}

// finished is called when all events of a transaction are acknowledged.
func (s *session) finished(commit time.Time) {
	s.lastCommit.Store(commit.UnixMicro())
	// Clamp at 0: the clock skew between Postgres and this host may exceed the latency.
	s.commitToAck.Observe(max(0, s.sink.LastAck().Sub(commit).Seconds()))
}

// updateSlot adds the slot's state to status and metrics. Watch calls it.
func (s *session) updateSlot(slot *replication.Slot) {
	// The walsender briefly waits even for a healthy standby. Assume an outage only if two checks in a row see it waiting, with no progress.
	standbyIsDown := s.slot.WaitsForStandby && slot.WaitsForStandby && s.slot.ConfirmedFlush == slot.ConfirmedFlush
	s.slot = *slot
	waitsFor, reason := "", ""
	switch {
	case standbyIsDown:
		waitsFor, reason = "standby", waitsForStandby
	case s.feedback.Silent():
		waitsFor, reason = "walsender", fmt.Sprintf(waitsForWalsender, slot.ActivePID)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case waitsFor != "" && s.status.WaitsFor != waitsFor:
		s.log.Warn().Stringer("confirmed_lsn", slot.ConfirmedFlush).Msg(reason)
	case waitsFor == "" && s.status.WaitsFor != "":
		s.log.Info().Msg("Postgres sends again")
	}
	if slot.Synchronous && !s.status.Synchronous {
		s.log.Warn().Msg(SynchronousStandby)
	}
	s.status.WaitsFor, s.status.waits, s.status.Synchronous = waitsFor, reason, slot.Synchronous
}

// checksOverdue is how long the checks of slot and publication may fail before a warning.
const checksOverdue = time.Minute

// updateChecks records the result of the periodic check of slot and publication, and warns if it keeps failing, for example on a busy server.
// Publishing continues meanwhile, but a table dropped from the publication would go unnoticed.
func (s *session) updateChecks(err error) {
	if err == nil {
		s.lastCheck = time.Now()
		s.checked.Store(new(s.slot))
		s.observe()
	}
	overdue := time.Since(s.lastCheck) > checksOverdue
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case overdue && s.status.UncheckedSince.IsZero():
		s.log.Warn().Err(err).Time("since", s.lastCheck).Msg("slot and publication cannot be checked: until they can, it goes unnoticed if a table is taken out of the publication")
		s.status.UncheckedSince = s.lastCheck
	case !overdue && !s.status.UncheckedSince.IsZero():
		s.log.Info().Msg("slot and publication are checked again")
		s.status.UncheckedSince = time.Time{}
	}
}

// waitForSlot notes that another instance holds the slot, and logs it once for each holder.
func (b *Bridge) waitForSlot(holder string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.status.State != OnStandby || b.status.Holder != holder {
		what := "the slot is active elsewhere, waiting for it"
		if b.db.Polls() {
			what = "another instance has the lease, waiting for it"
		}
		b.log.Info().Str("role", "standby").Str("holder", holder).Msg(what)
	}
	b.status.Holder = holder
	b.enterLocked(OnStandby)
}

// sessionEnded notes the error that ended a session. If another session follows, an error that repeats is logged once a minute.
func (b *Bridge) sessionEnded(v classification, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	state, level, text := Failed, zerolog.ErrorLevel, "stopped"
	switch v.class {
	case Standby:
		return // another instance holds the slot, so no session ran; waitForSlot reports that
	case Retry:
		state, level, text = Waiting, zerolog.WarnLevel, "session failed, trying again"
	case Lost, Gap:
		state = State(v.class)
	case Poison:
		text = "halted"
	}
	now := time.Now()
	if state != Waiting || b.status.LastError != err.Error() || now.Sub(b.status.logged) >= time.Minute {
		line := b.log.WithLevel(level).Err(err).Str("class", string(v.class))
		if v.hint != "" {
			line.Str("hint", v.hint)
		}
		line.Msg(text)
		b.status.logged = now
	}
	b.status.LastError, b.status.LastErrorAt = err.Error(), now
	b.enterLocked(state)
	b.status.Hint = b.cure(v.hint, err)
}

// blockage is what must change for the broker to take an event.
type blockage struct {
	why   string
	since time.Time
}

// setBlocked notes why the broker does not take an event. why is "" once it does.
func (b *Bridge) setBlocked(why string) {
	now := &blockage{why, time.Now()}
	if before := b.blocked.Load(); before != nil && before.why != "" {
		now.since = before.since
	}
	b.blocked.Store(now)
}
