package source

import (
	"errors"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink"
)

// Classes of errors that only sources have. The others are those of sinks.
const (
	Standby sink.Class = "standby" // another instance holds the source
	Gap     sink.Class = "gap"     // events may exist that were not published
)

// Classified is an error that says what the bridge does next.
type Classified interface {
	error
	// Class returns the class of the error, and a hint for the operator.
	Class() (class sink.Class, hint string)
}

// Restart returns err as an error after which a new session starts.
func Restart(err error) error { return &classified{err, sink.Retry} }

// Held returns err as an error which says that another instance holds the source.
func Held(err error) error { return &classified{err, Standby} }

type classified struct {
	error
	class sink.Class
}

func (e *classified) Unwrap() error { return e.error }

func (e *classified) Class() (sink.Class, string) { return e.class, "" }

// ErrAnswered is in an error that explains a server's refusal, and hides the original from those who would explain it again.
var ErrAnswered = errors.New("the server has answered with an error")

// ErrStillPolled refuses a slot that would take the place of polling without a switch.
var ErrStillPolled = &hint.Error{
	Reason: "the database is polled under this name, and a new slot would not send the rows that are not delivered yet",
	Hint:   "put source: poll back, and run `walferry switch-to-wal`, which says what to change. To give those rows up, run `walferry drop` with source: poll",
}
