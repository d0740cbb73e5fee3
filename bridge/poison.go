package bridge

import (
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery/deadletter"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/impl/wiring"
)

type (
	// PoisonNote describes an unpublishable event, without its payload or key.
	PoisonNote = halt.PoisonNote
	// Poisoned holds the stored notes about unpublishable events that the bridge has not yet moved past.
	Poisoned = halt.Poisoned
	// Scope extends the operator's decision to dead-letter one event to other unpublishable events.
	Scope = halt.Scope
	// TransactionError reports a transaction with a change that Postgres cannot send.
	TransactionError = halt.TransactionError
)

// ReadPoison reads a database's notes about unpublishable events from its store. It does not connect to Postgres.
func ReadPoison(ctx context.Context, o wiring.Options) (*Poisoned, error) {
	return halt.Read(ctx, wiring.Open(o))
}

// DecideDeadLetter stores the operator's decision to dead-letter the event that halted the bridge. scope extends it to other unpublishable events.
func DecideDeadLetter(ctx context.Context, o wiring.Options, at event.Position, scope Scope) (*PoisonNote, error) {
	return halt.StoreDecision(ctx, wiring.Open(o), at, scope)
}

// RetryDeadLetters publishes the open dead letters that can be published now, and closes those in discard. If only the running bridge can
// do that, it asks that bridge, and waits for its answer.
func RetryDeadLetters(ctx context.Context, o wiring.Options, discard []string) (result deadletter.Result, err error) {
	return outlet.RetryDeadLetters(ctx, wiring.Open(o), discard)
}

// SkipTransaction moves the checkpoint past a transaction that Postgres cannot send from the given position onward. Earlier events are already
// published; the rescue callback publishes as much of the rest as it can. On failure, the only effect is what rescue has published. The slot must not
// be in use.
func SkipTransaction(ctx context.Context, o wiring.Options, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	return wiring.SlotRunner(New(Options{Options: o}).out).SkipTransaction(ctx, at, rescue)
}
