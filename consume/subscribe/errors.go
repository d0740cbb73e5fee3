package subscribe

import (
	"errors"
	"time"

	"github.com/walferry/walferry/consume/internal/scope"
)

// These are the causes for which a handler's context ends: compare them with context.Cause(ctx). Return soon then, with an error if the work
// is not done. The record will be handled again, by this process or by another one.
var (
	// ErrRevoked says that the record now belongs to another instance of the service, or soon will.
	ErrRevoked = errors.New("consume: the partition is revoked")
	// ErrDraining says that Run is ending, and [Config.DrainTimeout] has passed.
	ErrDraining = errors.New("consume: the consumer is shutting down")
	// ErrTimeout says that [Config.Timeout] has passed.
	ErrTimeout = scope.ErrTimeout
)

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

// IsPermanent reports whether err is or wraps a result of [Permanent]. A consumer asks [IsUnavailable] first.
func IsPermanent(err error) bool {
	_, ok := errors.AsType[permanentError](err)
	return ok
}

type delayedError struct {
	error
	after time.Duration
}

func (e delayedError) Unwrap() error { return e.error }

// RetryAfter sets how long the key waits before the next attempt in place, instead of the backoff. It is an error even if err is nil.
// It uses one of [Config.Attempts], unless err is [Unavailable].
func RetryAfter(after time.Duration, err error) error {
	if err == nil {
		err = errors.New("consume: the handler asks for another attempt")
	}
	return delayedError{err, after}
}

// Delay returns the time of [RetryAfter], if err is or wraps one of its results.
func Delay(err error) (time.Duration, bool) {
	delayed, ok := errors.AsType[delayedError](err)
	return delayed.after, ok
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
// the handler pauses, and gets one record at a time until one succeeds. With a [Router], only that type of event pauses. Unavailable(nil) is nil.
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
	return judged || IsPermanent(err)
}

// IsUnavailable reports whether err is or wraps a result of [Unavailable], or an error with the same effect.
func IsUnavailable(err error) bool {
	o, ok := errors.AsType[outage](err)
	return ok && o.Unavailable()
}
