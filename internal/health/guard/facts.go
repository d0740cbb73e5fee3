package guard

import (
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
)

// Facts is all that a caller of Judge knows about one database. Each part that is a pointer may be nil.
type Facts struct {
	Deployment
	// Watch is what a Watcher has seen.
	Watch *Watch
	// Told is an earlier result of Judge, in the place of Watch. It may come from another process, and from an earlier release.
	Told *Judgement
	// Instance is what the instance that has watched, or told, knows of itself.
	Instance *Instance
	// Inquiry is what a command has found out from the servers.
	Inquiry *Inquiry
}

// Deployment has what decides which commands can be advised.
type Deployment struct {
	Database string // its name in the configuration
	Slot     string // "" with polling
	NoStore  bool   // there are no checkpoints, so neither `walferry repair` nor `walferry dlq` works
	// HasSidecar says that `walferry repair` closes a gap in spite of NoStore, by the checkpoint beside the file.
	HasSidecar bool
}

// Watch is what a Watcher has seen. It has samples, unless Problem or Dropped is set.
type Watch struct {
	Samples  []Sample // oldest first
	Patience time.Duration
	Problem  string // why there is no sample
	Dropped  bool   // the slot has a checkpoint, but does not exist
	// Expiry, if not nil, says that Postgres will invalidate the slot, because nobody uses it.
	Expiry *Expiry
}

// Expiry is the end of a slot's idle timeout.
type Expiry struct {
	When    string // such as "after 2026-01-02T03:04:05Z"
	Refusal string // Postgres' answer to the attempt to use the slot
}

// Instance is what a running bridge knows of itself.
type Instance struct {
	Halt   *Halt // nil unless it waits for a person
	Leads  bool
	Paused bool // it has no session, because of a pause
	// Refusal is nil unless it retries an unexpected error of Postgres.
	Refusal *Refusal
	// EventFails says that the oldest event keeps failing, and can be given up.
	EventFails bool
	// Session is nil for alerts and probes, which must be patient. A person who asks also gets what the session knows already.
	Session *Session
}

// Refusal is an error of a server that may pass, or may need a person.
type Refusal struct {
	Reason, Hint string
	ByBroker     bool // else by Postgres
	// ByOldPrimary says that walferry refuses the server, whose slot and rows therefore do not count.
	ByOldPrimary bool
}

// Session is what the present session knows, or the last one.
type Session struct {
	PauseStored bool
	Failure     string // the error of the last session, if the next has not begun
	FailureHint string
	Blocked     string // why the broker does not take an event
	WaitsFor    Side   // Standby or Postgres, if the session waits for one of them, or Broker, if that has acknowledged nothing for seconds
	Why         string // if it waits for Standby or Postgres
	// FailingStore names the store if the instance's last use of it has failed.
	FailingStore string
}

// Halt is why a bridge has stopped, or would stop at its start.
type Halt struct {
	Reason string
	Hint   string // the advice that comes with the error
	Damage Damage
	// NeedsMigration says that an outbox table is missing, and that the application may have to create it.
	NeedsMigration bool
	Event          *Event // nil unless one event is at fault
	// MayAwaitAdoption says that the slot works, has no checkpoint, and may be that of another program.
	MayAwaitAdoption bool
	// OtherLeader names an instance that says that it leads although this server cannot be streamed, or is "".
	OtherLeader string
}

// Damage says how a deployment differs from one that `walferry init` has completed.
type Damage int

// The kinds of damage.
const (
	Undamaged  Damage = iota // or only a person can correct it
	NeverSetUp               // nothing shows an earlier deployment
	Incomplete               // the configuration has more than was set up
	Gone                     // something that the deployment has had is missing or replaced
	Gap                      // the source cannot continue where the stored progress ends
)

// Event is an event that cannot be published.
type Event struct {
	Position, ID string
	Unsendable   bool // Postgres cannot send it, nor the rest of its transaction
	Internal     bool // that is because of an internal error, which may pass
	// WithoutPayload says that a dead letter cannot hold it. NoRow then says why no row keeps its payload, or is "".
	WithoutPayload bool
	NoRow          string
	// Advice is nil unless the advice of the error offers to give up the event.
	Advice *hint.AroundWayOut
}

// Inquiry is what a command has found out from the servers.
type Inquiry struct {
	Look
	Paused bool // a pause is stored
	// ToldOfLoss says that the instance has halted for a lost slot or a gap, which it can describe better than a Look.
	ToldOfLoss bool
	// Start is the first check of a start that fails. It is nil if they pass, or were not made because an instance runs.
	Start *Halt
	// Stop is why the last bridge with this configuration has ended, or nil. Only another start can tell whether the cause is gone.
	Stop *Halt
	// Refused is the error of such a check if Postgres has refused the role of the command, which may not be that of the bridge.
	Refused string
	// Unchecked is any other error that has ended these checks, and that may be that of the command alone.
	Unchecked string
	// TwoPrimaries is nil unless the DSN reaches two primaries of one cluster.
	TwoPrimaries *Refusal
	// OldPrimary is nil unless the server was never on the timeline of the checkpoint.
	OldPrimary *Refusal
	// Leader names a live instance that says that it leads, or is "".
	Leader string
	// Silent is not nil if the instance that holds the source gives no sign of life.
	Silent *Silent
	// Store and Broker are nil unless they do not answer the command. The broker need only be asked if NeedsBroker says so.
	Store, Broker *Outage
}

// Look is what a command has seen of a source within a few seconds.
type Look struct {
	Polls   bool
	Problem string // why the source cannot be read
	// Invalidated and Dropped are the two ways in which a slot is lost.
	Invalidated, Dropped bool
	Holder               string // "" if the source is free
	Waits                bool   // it may have something to deliver
	WAL                  int64  // bytes that are not confirmed
	// Moves says that progress was stored lately, or that the source has moved or was taken during the look.
	Moves bool
	// Still is for how long nothing has moved, if a healthy bridge would have moved by now. Otherwise it is 0.
	Still time.Duration
	// Watch has samples of a slot that is held and still. The first one has the time of the checkpoint.
	Watch *Watch
}

// LookFor is how long a command waits for a source to move.
const LookFor = 5 * time.Second

// Silent is an instance that gives no sign of life.
type Silent struct {
	Name string
	// Overdue says that progress was last stored longer ago than the time between two signs of life.
	Overdue bool
}

// Outage is a server that does not answer.
type Outage struct {
	Name, Error string
	Hint        string // the advice that comes with the error, or ""
}
