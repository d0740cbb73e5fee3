package bridge

import (
	"context"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/route"
)

const (
	// brokersRetry is how often a halted bridge retries an event that the brokers rejected, in case their configuration has changed,
	// or whose note it could not store.
	brokersRetry = time.Minute
	// notesRetry is the delay before retrying a failed read of the operator's decisions from the checkpoint topic.
	notesRetry = 5 * time.Second
)

// awaitDecision blocks after an unpublishable event has halted the bridge. It returns true once the operator has decided what to do, or the event
// is due for a retry. It returns false if ctx ends, if waiting is disabled, or if err is not about an event.
func (b *Bridge) awaitDecision(ctx context.Context, err error) bool {
	n := b.poisonOf(err)
	if n == nil || !b.options.AwaitDecisions || b.state == nil {
		return false
	}
	waiting, cancel, next := ctx, context.CancelFunc(func() {}), "after a decision with `walferry dlq`"
	if n.kind == route.Refused || !of[*decode.ContractError](err) && !of[*route.PoisonError](err) && !of[*TransactionError](err) {
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
		next = "within a minute after the brokers, or the schema registry, accept the event"
	} else if b.unnoted { // nobody can decide without the note, and only the holder of the source may write it
		waiting, cancel = context.WithTimeout(ctx, brokersRetry)
	}
	defer cancel()
	waiting, end := b.untilCorrected(waiting, n)
	defer end()
	b.log.Info().Str("position", n.Position).Msg("halted; the bridge continues without a restart " + next)
	if b.awaitNotes(waiting, func(values map[string][]byte) bool { return b.decided(values, n) }) {
		b.log.Info().Str("position", n.Position).Msg("a person has decided on the event: the bridge continues")
	}
	return ctx.Err() == nil
}

// awaitNotes follows the slot's values in the checkpoint topic until done is true for them. It returns false if ctx ends first.
func (b *Bridge) awaitNotes(ctx context.Context, done func(values map[string][]byte) bool) bool {
	for ; ctx.Err() == nil; pause(ctx, notesRetry) {
		err := b.state.Await(ctx, done)
		if err == nil {
			return true
		}
		b.log.Debug().Err(err).Msg("decisions cannot be read")
	}
	return false
}

// decided reports whether values, read from the checkpoint topic, contain a new operator decision or a checkpoint past the poison event n.
func (b *Bridge) decided(values map[string][]byte, n *PoisonNote) bool {
	key := b.options.CheckpointKey()
	c, err := checkpoint.Parse(values[key])
	if b.db.Polls() {
		c = &checkpoint.Checkpoint{} // as wiring.ReadProgress
	} else if err != nil {
		return false
	}
	p, _ := poisoned(values, key, c.SystemID, c.Progress())
	for at, d := range p.Decided {
		if known := b.decisions[at]; known == nil || !known.Time.Equal(d.Time) {
			return true
		}
	}
	return b.retryRequested(values) || c.Progress().Covers(n.at.CommitLSN, n.at.Index)
}
