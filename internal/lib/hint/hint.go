// Package hint provides an error type that carries advice on how to fix the problem.
package hint

import (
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

// ReplaceOlderSlot is the advice for a slot that cannot decode WAL from before its publication existed.
const ReplaceOlderSlot = "A slot that is older than its publication cannot be used: `walferry repair` replaces it, and publishes the rows of the outbox tables. " +
	"Without checkpoints, drop it with pg_drop_replication_slot, and run `walferry init`"
