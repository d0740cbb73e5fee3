package subscribe

import (
	"context"

	"github.com/walferry/walferry/consume/event"
)

// Hooks show what a consumer does, for metrics and traces. The module consume/telemetry has them for Prometheus and OpenTelemetry.
// Each may be nil. They are called from many goroutines, and must return quickly.
type Hooks struct {
	// Call runs before each call of the handler. The handler gets the context that it returns, which must be derived from ctx. If end is
	// not nil, it gets the result.
	Call func(ctx context.Context, call Call) (_ context.Context, end func(error))

	// Result runs after each attempt at a record. If a batch fails, its records have no result until they are tried again.
	Result func(Result)

	// Rebalance runs for each partition that the consumer gets or gives up.
	Rebalance func(Rebalance)
}

// Call is a call of the handler that is about to begin.
type Call struct {
	Broker    string // such as kafka
	Group     string
	Messages  []event.Message // one, or a batch. Do not change them
	Partition int32
	Offset    int64 // of the first message, as in a [Result]
}

// Result says what has become of a record. Topic, Partition and Offset are the original ones.
type Result struct {
	Group, Topic string
	Partition    int32
	Offset       int64
	Outcome      Outcome
	Err          error // nil with Handled, Duplicate and Skipped
}

// Outcome is the kind of a [Result].
type Outcome string

// The outcomes of an attempt.
const (
	Handled    Outcome = "handled"
	Duplicate  Outcome = "duplicate"   // the inbox knew the event
	Skipped    Outcome = "skipped"     // the Router has no handler for its type
	Failed     Outcome = "failed"      // it is tried again in place
	Postponed  Outcome = "postponed"   // the same, at the cost of no attempt: see Unavailable
	Forwarded  Outcome = "forwarded"   // it has moved to a retry topic of Kafka
	DeadLetter Outcome = "dead_letter" // it has moved to Config.DeadLetters
)

// Rebalance says that a partition has come or gone.
type Rebalance struct {
	Group, Topic string
	Partition    int32
	Change       Change
}

// Change is the kind of a [Rebalance].
type Change string

// The changes of an assignment.
const (
	Assigned Change = "assigned"
	Revoked  Change = "revoked" // also at the end of Run
	Lost     Change = "lost"    // without a last commit
)
