package consume

import (
	"errors"
	"time"
)

// These are the causes for which a handler's context ends: compare them with context.Cause(ctx). Return soon then, with an error if the work
// is not done. The record will be handled again, by this process or by another one.
var (
	// ErrRevoked says that the partition has moved, or is about to move, to another member of the group.
	ErrRevoked = errors.New("consume: the partition is revoked")
	// ErrDraining says that [Consumer.Run] is ending, and [Config.DrainTimeout] has passed.
	ErrDraining = errors.New("consume: the consumer is shutting down")
	// ErrTimeout says that [Config.Timeout] has passed.
	ErrTimeout = errors.New("consume: the handler has exceeded its time limit")
)

// errNotDue makes a record of a retry topic wait, like one that has failed. So it holds no worker, and a full partition is paused.
var errNotDue = errors.New("consume: the record waits for the delay of its retry topic")

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent marks an error that another attempt would only repeat, such as a payload that cannot be parsed. The record becomes a dead letter
// immediately. Without [Config.DeadLetters] it is tried again, as after any other error. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

type delayedError struct {
	error
	after time.Duration
}

func (e delayedError) Unwrap() error { return e.error }

// RetryAfter sets how long the key waits before the next attempt in place, instead of the backoff. It is an error even if err is nil.
func RetryAfter(after time.Duration, err error) error {
	if err == nil {
		err = errors.New("consume: the handler asks for another attempt")
	}
	return delayedError{err, after}
}

// outage is an error that knows whether the record is innocent. The packages inbox and redisinbox return such errors, without importing this one.
type outage interface {
	error
	Unavailable() bool
}

type unavailableError struct{ error }

func (e unavailableError) Unwrap() error   { return e.error }
func (unavailableError) Unavailable() bool { return true }

// Unavailable marks an error that is not the record's fault: something that the handler needs is away. It costs no attempt, so it never
// leads to a dead letter, even inside [Permanent]. The key waits for up to five seconds, or as [RetryAfter] says. After five keys in a row
// the whole consumer pauses, and tries one record at a time until one gets further. Unavailable(nil) is nil.
//
// An error with a method Unavailable() bool that returns true has the same effect.
func Unavailable(err error) error {
	if err == nil {
		return nil
	}
	return unavailableError{err}
}

// marked reports whether err says already if the record is to blame.
func marked(err error) bool {
	_, judged := errors.AsType[outage](err)
	_, permanent := errors.AsType[permanentError](err)
	return judged || permanent
}

func unavailable(err error) bool {
	o, ok := errors.AsType[outage](err)
	return ok && o.Unavailable()
}
