package bridge

import (
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/replication"
)

type (
	// State is what a bridge is doing.
	State = monitor.State
	// Status is a snapshot of a bridge's state, for operators and health probes. The admin API serves it as JSON.
	Status = monitor.Status
	// RetentionStatus describes the slot that retains WAL for `walferry replay`.
	RetentionStatus = monitor.RetentionStatus
	// Undelivered counts the events that the bridge has passed, and that consumers do not have.
	Undelivered = monitor.Undelivered
	// IgnoredMessages lists the logical messages that look like events, but were not published.
	IgnoredMessages = monitor.IgnoredMessages
	// IgnoredPrefix counts the messages with one prefix that were ignored for one reason.
	IgnoredPrefix = monitor.IgnoredPrefix
)

// The states of a bridge.
const (
	Starting  = monitor.Starting  // no session yet
	Waiting   = monitor.Waiting   // backing off after an error, before the next session
	OnStandby = monitor.OnStandby // waiting for the slot, which another instance holds
	Streaming = monitor.Streaming // publishing
	Blocked   = monitor.Blocked   // as Streaming, but the broker does not take an event, and Status.Reason says what must change
	Draining  = monitor.Draining  // waiting for the last acknowledgements
	Paused    = monitor.Paused    // without a session until `walferry resume`
	Stopped   = monitor.Stopped   // stopped on request
	Failed    = monitor.Failed    // stopped until an operator fixes the cause
	SlotLost  = monitor.SlotLost  // stopped: Postgres has removed WAL that the slot needs
	InGap     = monitor.InGap     // stopped: events may be missing
)

// SynchronousStandby is a warning for when Postgres treats walferry as a synchronous standby. It keeps its released value, while the
// warning that walferry prints qualifies the function's name.
const SynchronousStandby = "synchronous_standby_names takes walferry for a standby: " + monitor.SynchronousHarm + "; " +
	"name the standbys instead of *: ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (standby1)'; SELECT pg_reload_conf()"

// SynchronousHarm describes the consequences of that.
const SynchronousHarm = monitor.SynchronousHarm

// Status returns the current status.
func (b *Bridge) Status() Status { return b.monitor.Status(b.source.CatchUp) }

// RetentionRisk returns an error if server settings may invalidate the slot that retains WAL for replays. every is the time between its advances.
func RetentionRisk(slot *replication.Slot, limits config.Retain, every time.Duration) error {
	return wal.RetentionRisk(slot, limits, every)
}
