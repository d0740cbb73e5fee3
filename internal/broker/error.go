package broker

import (
	"errors"

	"github.com/walferry/walferry/sink"
)

// Error is an error of a broker, with its class and a hint for the operator.
type Error struct {
	class   sink.Class
	hint    string
	err     error
	refusal bool // see NewRefusal
}

// NewError returns err as an *Error. hint may be empty.
func NewError(class sink.Class, hint string, err error) error {
	return &Error{class: class, hint: hint, err: err}
}

// NewRefusal is NewError for a poison event that the destination of a Refuser has refused. So on_poison applies to it in commands too.
func NewRefusal(hint string, err error) error {
	return &Error{class: sink.Poison, hint: hint, err: err, refusal: true}
}

// IsRefusal reports whether err comes from NewRefusal.
func IsRefusal(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.refusal
}

func (e *Error) Error() string { return e.err.Error() }

func (e *Error) Unwrap() error { return e.err }

// Classify is Broker.Classify for a broker whose errors come from NewError.
func Classify(err error) (class sink.Class, hint string, ok bool) {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.class, e.hint, true
	}
	return "", "", false
}

// EndsConnection is the reason of an event that was shown to end the connection to its broker. Dead letters store it.
const EndsConnection = "the broker, or a proxy before it, ends the connection whenever this event is sent"

type disconnectedError struct{ error }

func (e disconnectedError) Unwrap() error { return e.error }

// Disconnected marks the error of an open connection that the other side has ended. If that keeps happening at one event, the bridge blames
// that event. A missing answer on a live connection must not be marked, because an outage may affect only some keys.
func Disconnected(err error) error { return disconnectedError{err} }

// IsDisconnected reports whether err comes from Disconnected.
func IsDisconnected(err error) bool {
	_, ok := errors.AsType[disconnectedError](err)
	return ok
}
