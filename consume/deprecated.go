package consume

// These names only repeat those of the package subscribe.

import (
	"context"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

type (
	// EventHandler is a former name.
	//
	// Deprecated: Use [subscribe.EventHandler].
	EventHandler = subscribe.EventHandler
	// Status is a former name.
	//
	// Deprecated: Use [subscribe.Status].
	Status = subscribe.Status
	// Blocking is a former name.
	//
	// Deprecated: Use [subscribe.Blocking].
	Blocking = subscribe.Blocking
	// Result is a former name.
	//
	// Deprecated: Use [subscribe.Result].
	Result = subscribe.Result
	// Outcome is a former name.
	//
	// Deprecated: Use [subscribe.Outcome].
	Outcome = subscribe.Outcome
	// Rebalance is a former name.
	//
	// Deprecated: Use [subscribe.Rebalance].
	Rebalance = subscribe.Rebalance
	// Change is a former name.
	//
	// Deprecated: Use [subscribe.Change].
	Change = subscribe.Change
)

// The outcomes of an attempt.
//
// Deprecated: Use the same names in the package subscribe: see [subscribe.Outcome].
const (
	Handled    = subscribe.Handled
	Duplicate  = subscribe.Duplicate
	Skipped    = subscribe.Skipped
	Failed     = subscribe.Failed
	Postponed  = subscribe.Postponed
	Forwarded  = subscribe.Forwarded
	DeadLetter = subscribe.DeadLetter
)

// The changes of an assignment.
//
// Deprecated: Use the same names in the package subscribe: see [subscribe.Change].
const (
	Assigned = subscribe.Assigned
	Revoked  = subscribe.Revoked
	Lost     = subscribe.Lost
)

// A record in a retry topic or in the dead-letter topic has these headers.
//
// Deprecated: Use the same names in the package subscribe: see [subscribe.HeaderTopic].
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

// AnyVersion is a former name.
//
// Deprecated: Use [subscribe.AnyVersion].
const AnyVersion = subscribe.AnyVersion

// These are the causes for which a handler's context ends.
//
// Deprecated: Use the same names in the package subscribe: see [subscribe.ErrRevoked].
var (
	ErrRevoked  = subscribe.ErrRevoked
	ErrDraining = subscribe.ErrDraining
	ErrTimeout  = subscribe.ErrTimeout
)

// Permanent is a former name.
//
// Deprecated: Use [subscribe.Permanent].
func Permanent(err error) error { return subscribe.Permanent(err) }

// RetryAfter is a former name.
//
// Deprecated: Use [subscribe.RetryAfter].
func RetryAfter(after time.Duration, err error) error { return subscribe.RetryAfter(after, err) }

// Unavailable is a former name.
//
// Deprecated: Use [subscribe.Unavailable].
func Unavailable(err error) error { return subscribe.Unavailable(err) }

// KeyHash is a former name.
//
// Deprecated: Use [subscribe.KeyHash].
func KeyHash(key []byte) string { return subscribe.KeyHash(key) }

// JSON is a former name.
//
// Deprecated: Use [subscribe.JSON].
func JSON[T any](handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return subscribe.JSON(handle)
}

// Protobuf is a former name.
//
// Deprecated: Use [subscribe.Protobuf].
func Protobuf[T, Message any](unmarshal func([]byte, Message) error, handle func(ctx context.Context, e event.Event, data *T) error) EventHandler {
	return subscribe.Protobuf(unmarshal, handle)
}

// Decode is a former name.
//
// Deprecated: Use [subscribe.Decode].
func Decode[T any](decode func(event.Event) (T, error), handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return subscribe.Decode(decode, handle)
}

// Once is a former name.
//
// Deprecated: Use [subscribe.Once].
func Once[Tx, T any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, e event.Event, data T) error,
) func(context.Context, event.Event, T) error {
	return subscribe.Once(once, handle)
}
