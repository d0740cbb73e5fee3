package bridge

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/route"
)

// brokersRetry is how often a halted bridge retries an event that the brokers rejected, in case their configuration has changed,
// or whose note it could not store.
const brokersRetry = time.Minute

// awaitDecision blocks after an unpublishable event has halted the bridge. It returns true once the operator has decided what to do, or the event
// is due for a retry. It returns false if ctx ends, if waiting is disabled, or if err is not about an event.
func (b *Bridge) awaitDecision(ctx context.Context, err error) bool {
	n := b.out.NoteOf(err)
	if n == nil || !b.options.AwaitDecisions || b.out.DB.Store == nil {
		return false
	}
	waiting, cancel, next := ctx, context.CancelFunc(func() {}), "after a decision with `walferry dlq`"
	refused := halt.CauseOf(n).Kind == route.Refused && !b.out.Blames(halt.CauseOf(n).At)
	if refused || !match.Of[*decode.ContractError](err) && !match.Of[*route.PoisonError](err) && !match.Of[*TransactionError](err) {
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
		next = "within a minute after the brokers, or the schema registry, accept the event"
	} else if unsaved, ok := errors.AsType[*publish.UnsavedError](err); ok && unsaved.Store != nil {
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
		next = "within a minute after the store accepts the dead letter"
	} else if b.out.Unnoted { // nobody can decide without the note, and only the holder of the source may write it
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
	}
	defer cancel()
	waiting, end := b.untilCorrected(waiting, n)
	defer end()
	b.options.Log.Info().Str("position", n.Position).Msg("halted; the bridge continues without a restart " + next)
	if b.out.AwaitNotes(waiting, func(values map[string][]byte) bool { return b.out.Decided(values, n) }) {
		b.options.Log.Info().Str("position", n.Position).Msg("a person has decided on the event: the bridge continues")
	}
	return ctx.Err() == nil
}

// untilCorrected returns a context that also ends when somebody changes the event that n is about.
func (b *Bridge) untilCorrected(ctx context.Context, n *PoisonNote) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if b.source.AwaitChange(ctx, halt.CauseOf(n).At) {
			b.options.Log.Info().Str("position", n.Position).Msg("the row has changed: the bridge continues")
			cancel()
		}
	}()
	return ctx, func() { cancel(); <-ended }
}
