// Package hint provides an error type that carries advice on how to fix the problem.
package hint

import (
	"errors"

	"github.com/walferry/walferry/internal/lib/plural"
)

// Error is an error that retrying cannot fix, with advice for the operator.
type Error struct {
	Reason string // what is wrong, and where
	Hint   string // what to do next
	Err    error  // for errors.Is; may be nil
}

func (e *Error) Error() string { return e.Reason }

func (e *Error) Unwrap() error { return e.Err }

// Errorf returns an *Error with the given hint, and a Reason formatted as by fmt.Sprintf.
func Errorf(hint, format string, args ...any) error {
	return &Error{Reason: plural.Sprintf(format, args...), Hint: hint}
}

// Advice that errors and verdicts share.
const (
	// Restore is for something that a deployment has had, and that is gone or replaced.
	Restore = "`walferry repair` restores what is missing, and publishes the rows that the broker may lack"
	// IfMoved is the condition of Move.
	IfMoved = "if the database was upgraded or moved to this server, stop all instances"
	// Move is for the checkpoint of another cluster.
	Move = IfMoved + ", and run `walferry init --backfill --accept-gap`. " +
		"It publishes the rows that may be missing: without the audit, each row that no topic has (docs/guides/moving.md)"
	// Migrate comes first if an outbox table is missing.
	Migrate = "run the application's migration if that creates the table, or correct outbox.table"
	// InitAsAdmin is for a step of `walferry init` that needs more rights.
	InitAsAdmin = "`walferry init --admin-dsn postgres://ADMIN@HOST/`"
	// WayOut is part of the advice for each event that can never be published.
	WayOut = "`walferry dlq show` has the command that moves it out of the way; until then nothing after it is published"
	// MayPass begins the advice for an error of Postgres that may be about damaged data, but often is not.
	MayPass = "read the server's log, and restart walferry: such an error often passes"
	// LeaveOldPrimary begins the advice for an old primary. The steps to stay on it follow.
	LeaveOldPrimary = "if another server is the primary, shut this server down or take it out of the DSN, " +
		"and make sure that the DSN reaches the other; only if this one is to stay: "
	// IfForeignSlot is the condition of AdoptSlot.
	IfForeignSlot = "if the slot is that of Debezium or another program, stop that program permanently"
	// AdoptSlot is for a slot without a checkpoint that walferry may not have made.
	AdoptSlot = IfForeignSlot + ", run `walferry init --adopt-slot`, and start once with `walferry run --adopt-slot`, which publishes all that the slot still has. " +
		"If a walferry has used the slot, correct the file so that it names the same store; if that store is lost, `walferry repair` writes a checkpoint"
	// ReplaceOlderSlot is for a slot that cannot decode WAL from before its publication existed.
	ReplaceOlderSlot = "A slot that is older than its publication cannot be used: `walferry repair` replaces it, and publishes the rows of the outbox tables. " +
		"Without checkpoints, drop it with pg_drop_replication_slot, and run `walferry init`"
)

// AroundWayOut is advice that offers to give up an event. It lacks the sentence that says how, which depends on the deployment.
type AroundWayOut struct{ Before, After string }

// With returns the advice with that sentence, such as WayOut.
func (a AroundWayOut) With(wayOut string) string { return a.Before + wayOut + a.After }

// NeedsAdmin is an error whose advice may be InitAsAdmin. Another command that runs the steps of `walferry init` uses
// it to advise its own flag instead.
type NeedsAdmin interface {
	error
	// AdminHint returns the advice with command in place of InitAsAdmin. ok is false if the error has other advice.
	AdminHint(command string) (advice string, ok bool)
}

// ErrOlderSlot is in the error for a slot that has changes from before its publication existed.
var ErrOlderSlot = errors.New("the slot is older than its publication")

// OlderSlot returns such an error, with a Reason formatted as by fmt.Sprintf.
func OlderSlot(format string, args ...any) error {
	return &Error{Reason: plural.Sprintf(format, args...), Hint: ReplaceOlderSlot, Err: ErrOlderSlot}
}

// AllowPlugin is the advice for a server that forbids walferry's output plugin.
const AllowPlugin = "add pgoutput to the plugins in the setting output_plugin_libraries, and reload Postgres' configuration"

// SetSearchPath is the advice for a function of the application that does not find a name.
const SetSearchPath = "a trigger, an index or a condition calls a function that does not find this name. " +
	"If it exists, give the role of this connection the application's search_path, or set that path for the database"

// ErrTooFewSlots is in the error of a recovery for which the server has no room. It is no *Error, because a temporary slot may be free again soon.
var ErrTooFewSlots = errors.New("too few replication slots are free")
