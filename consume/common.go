package consume

import (
	"context"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

type (
	// EventHandler is [subscribe.EventHandler].
	EventHandler = subscribe.EventHandler
	// Status is [subscribe.Status].
	Status = subscribe.Status
	// Blocking is [subscribe.Blocking].
	Blocking = subscribe.Blocking
	// Result is [subscribe.Result].
	Result = subscribe.Result
	// Outcome is [subscribe.Outcome].
	Outcome = subscribe.Outcome
	// Rebalance is [subscribe.Rebalance].
	Rebalance = subscribe.Rebalance
	// Change is [subscribe.Change].
	Change = subscribe.Change
)

// The outcomes of an attempt: see [subscribe.Outcome].
const (
	Handled    = subscribe.Handled
	Duplicate  = subscribe.Duplicate
	Skipped    = subscribe.Skipped
	Failed     = subscribe.Failed
	Postponed  = subscribe.Postponed
	Forwarded  = subscribe.Forwarded
	DeadLetter = subscribe.DeadLetter
)

// The changes of an assignment: see [subscribe.Change].
const (
	Assigned = subscribe.Assigned
	Revoked  = subscribe.Revoked
	Lost     = subscribe.Lost
)

// A record in a retry topic or in the dead-letter topic has these headers: see [subscribe.HeaderTopic].
const (
	HeaderTopic     = subscribe.HeaderTopic
	HeaderPartition = subscribe.HeaderPartition
	HeaderOffset    = subscribe.HeaderOffset
	HeaderTimestamp = subscribe.HeaderTimestamp
	HeaderGroup     = subscribe.HeaderGroup
	HeaderAttempts  = subscribe.HeaderAttempts
	HeaderError     = subscribe.HeaderError
	HeaderOmitted   = subscribe.HeaderOmitted
)

// AnyVersion is [subscribe.AnyVersion].
const AnyVersion = subscribe.AnyVersion

// These are the causes for which a handler's context ends: see [subscribe.ErrRevoked].
var (
	ErrRevoked  = subscribe.ErrRevoked
	ErrDraining = subscribe.ErrDraining
	ErrTimeout  = subscribe.ErrTimeout
)

// Permanent marks an error that another attempt would only repeat: see [subscribe.Permanent].
func Permanent(err error) error { return subscribe.Permanent(err) }

// RetryAfter sets how long the key waits before the next attempt in place: see [subscribe.RetryAfter].
func RetryAfter(after time.Duration, err error) error { return subscribe.RetryAfter(after, err) }

// Unavailable marks an error that is not the record's fault, and costs no attempt: see [subscribe.Unavailable].
func Unavailable(err error) error { return subscribe.Unavailable(err) }

// KeyHash is [subscribe.KeyHash].
func KeyHash(key []byte) string { return subscribe.KeyHash(key) }

// JSON is [subscribe.JSON].
func JSON[T any](handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return subscribe.JSON(handle)
}

// Protobuf is [subscribe.Protobuf].
func Protobuf[T, Message any](unmarshal func([]byte, Message) error, handle func(ctx context.Context, e event.Event, data *T) error) EventHandler {
	return subscribe.Protobuf(unmarshal, handle)
}

// Decode is [subscribe.Decode].
func Decode[T any](decode func(event.Event) (T, error), handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return subscribe.Decode(decode, handle)
}

// Once is [subscribe.Once].
func Once[Tx, T any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, e event.Event, data T) error,
) func(context.Context, event.Event, T) error {
	return subscribe.Once(once, handle)
}
