package broker

import (
	"errors"

	"github.com/walferry/walferry/sink"
)

// Error is an error of a broker, with its class and a hint for the operator.
type Error struct {
	class sink.Class
	hint  string
	err   error
}

// NewError returns err as an *Error. hint may be empty.
func NewError(class sink.Class, hint string, err error) error { return &Error{class, hint, err} }

func (e *Error) Error() string { return e.err.Error() }

func (e *Error) Unwrap() error { return e.err }

// Classify is Broker.Classify for a broker whose errors come from NewError.
func Classify(err error) (class sink.Class, hint string, ok bool) {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.class, e.hint, true
	}
	return "", "", false
}
