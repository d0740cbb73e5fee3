package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/inbox"
)

// Participant is a service's part in one step. T needs only those members of the saga's data that the step uses.
//
// Each function takes effect at most once for a saga, but may be called again after a rollback. So it must change nothing outside of tx: to
// call another system, see [NotYet]. After an error the consumer tries again, unless the error is subscribe.Permanent.
//
// The members of T must have the same JSON names as in the coordinator. Members that T lacks are preserved at any depth. In an array
// element or a map value that has such members, Do may only fill in what is absent or zero. If it overwrites a value there, or removes, moves
// or copies a value that has such members, its change is refused.
//
// A step before the pivot needs Undo or Hold, or its command is refused before Do runs.
// In a saga without a pivot, give a step with Hold an Undo too.
type Participant[T any] struct {
	Saga, Step string

	// Do is the action. It refuses with [Reject], and waits with [NotYet]. Its changes to the data reach later steps and OnEnd. The other
	// functions get the data as Do has left it, even if its reply was lost.
	Do func(ctx context.Context, tx pgx.Tx, data *T) error

	// Undo reverses Do, and is called only if that has taken effect. The pivot and later steps need none.
	//
	// With Hold it reverses a hold that was confirmed. That happens only if a saga is cancelled after another of its holds has expired.
	// Without Undo, such a saga stays half done. A pivot prevents that cancellation, unless it is a hold itself.
	Undo func(ctx context.Context, tx pgx.Tx, data T) error

	// Hold makes the step TCC: Do only reserves, for this long.
	//
	// Choose more than the longest outage of any service or of the broker, for example a day.
	// A hold expires even while its confirm waits in a topic. A saga that fails releases its holds earlier.
	Hold time.Duration

	// Confirm makes a hold final. Release frees it, when it expires or the saga is compensated. Hold needs both.
	Confirm, Release func(ctx context.Context, tx pgx.Tx, data T) error
}

func (p Participant[T]) check() error {
	tcc := p.Hold != 0 || p.Confirm != nil || p.Release != nil
	switch {
	case p.Do == nil:
		return fmt.Errorf("%w: Do is required", ErrInvalid)
	case tcc && (p.Hold < time.Millisecond || p.Confirm == nil || p.Release == nil):
		return fmt.Errorf("%w: TCC needs Confirm, Release, and a Hold of at least a millisecond", ErrInvalid)
	}
	return errors.Join(checkName("Saga", p.Saga), checkName("Step", p.Step), checkType[T]())
}

type rejectedError struct{ reason string }

func (rejectedError) Error() string { return "the step is rejected" }

// Reject returns the error by which [Participant.Do] refuses its step. What Do has written is rolled back, and the saga is compensated.
// The first 1000 bytes of the reason go into its history.
func Reject(reason string) error { return rejectedError{clip(reason)} }

type idKey struct{}

// ID returns the ID of the saga in the context of a [Participant]'s function, and "" in any other. It is the same in all steps and all
// attempts, so it can name a payment or a booking in another system. It is no idempotency key by itself: a key names one request, and a
// request and its withdrawal are two.
func ID(ctx context.Context) string {
	id, _ := ctx.Value(idKey{}).(string)
	return id
}

func withID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, idKey{}, id)
}

// Serve is [NewBarrier], and also adds the handlers of the step's commands to the engine's router. Call it before the consumer runs.
// Of the barrier's methods, a served step normally needs only [Barrier.Wake].
func Serve[T any](e *Engine, p Participant[T]) (*Barrier[T], error) {
	if e.cfg.Router == nil {
		return nil, errNoRouter
	}
	b, err := NewBarrier(e, p)
	if err != nil {
		return nil, err
	}
	for _, a := range []action{do, confirm, undo} {
		e.route(p.Saga, b.subject("", a).commandType(), func(ctx context.Context, ev event.Event) error { return b.handle(ctx, a, ev) })
	}
	e.counts.add(p.Saga)
	return b, nil
}

func (b *Barrier[T]) handle(ctx context.Context, a action, e event.Event) error {
	c, err := readCommand(e)
	if err == nil {
		err = b.engine.watch(ctx,
			func() error { return b.answer(ctx, c) },
			func(ctx context.Context, reason string) error { return b.reportGivenUp(ctx, c, reason) })
	} else {
		c.subject = b.subject(cmp.Or(string(e.Key), c.ID), a)
	}
	if errors.Is(err, errPastDeadline) { // it needs no reply, because a repeat or an undo follows
		b.engine.report(ctx, c.Saga, c.Started, news{event: deadlinePassed, step: c.Step})
		return nil
	}
	if isDeadLetter(err) {
		return b.engine.reportPermanent(ctx, err, func(ctx context.Context) error { return b.reportDeadLetter(ctx, c.subject, err) })
	}
	return err
}

// answer runs a command and replies, in a transaction of its own.
func (b *Barrier[T]) answer(ctx context.Context, c command) error {
	var row barrierRow
	claim := func(first *pgx.Batch) error {
		if c.Action == do && c.Data != nil && b.p.Hold == 0 {
			return row.queueClaimAsDone(ctx, b.engine, first, c)
		}
		return row.queueClaim(ctx, b.engine, first, c.subject)
	}
	return inbox.Pipeline(ctx, b.engine.cfg.DB, claim, func(tx pgx.Tx, last *pgx.Batch) error {
		if row.unread {
			if err := row.claim(ctx, b.engine, tx, c.subject); err != nil {
				return err
			}
		}
		if err := b.pass(ctx, tx, last, &row, c); err != nil {
			return err
		}
		return b.queueState(ctx, last, c, &row)
	})
}

// queueState replies to a command with the state of its barrier. A Do that waits says so only if it is asked.
func (b *Barrier[T]) queueState(ctx context.Context, batch *pgx.Batch, c command, row *barrierRow) (err error) {
	r := reply{subject: c.subject, Result: row.state, Reason: row.reason}
	if row.state == Pending {
		if !c.accepts(waiting) {
			return nil
		}
		r.Result = waiting
	}
	if c.Action == do && (row.state == Done || row.state == Held) {
		r.Changes, r.Lossless, err = changesOf[T](c.Data, row.data)
		if err != nil {
			return err
		}
	}
	return b.engine.queueReply(ctx, batch, r)
}

// reportDeadLetter tells the coordinator that a command has failed permanently.
func (b *Barrier[T]) reportDeadLetter(ctx context.Context, about subject, cause error) error {
	if checkID(about.ID) != nil {
		return nil // the message names no saga. If one waits for it, its time limit applies
	}
	return b.commitReply(ctx, reply{subject: about, Result: failed, Reason: clip(cause.Error())})
}

// reportGivenUp tells the coordinator that a command has used up its attempts.
func (b *Barrier[T]) reportGivenUp(ctx context.Context, c command, reason string) error {
	if !c.accepts(givenUp) {
		return nil
	}
	return b.commitReply(ctx, reply{subject: c.subject, Result: givenUp, Reason: reason})
}

func (b *Barrier[T]) commitReply(ctx context.Context, r reply) error {
	return b.engine.transact(ctx, func(tx pgx.Tx) error {
		return batched(ctx, tx, func(batch *pgx.Batch) error { return b.engine.queueReply(ctx, batch, r) })
	})
}
