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
