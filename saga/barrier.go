package saga

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
)

// Barrier calls the functions of a [Participant], and remembers that in a row for each saga, ID and step. A repeated call does nothing, and
// an Undo that comes first blocks the late Do.
//
// Do, Confirm and Undo are for steps that no [Coordinator] sends: in a choreography, or behind HTTP. They write no reply. Call them before the
// transaction locks other rows, and roll back after an error.
//
// A rejection is not an error, so check the status that Do and Confirm return. These barriers are not deleted automatically: see
// [Engine.Maintain].
type Barrier[T any] struct {
	engine *Engine
	p      Participant[T]
}

// Result is the state of a barrier after a call.
type Result struct {
	Status Status
	Reason string // that of [Reject]
}

// NewBarrier checks a participant, and returns its barrier. [Engine.Run] releases its expired holds.
func NewBarrier[T any](e *Engine, p Participant[T]) (*Barrier[T], error) {
	name := p.Saga + "." + p.Step
	if err := p.check(); err != nil {
		return nil, explain("participant "+name, err)
	}
	b := &Barrier[T]{engine: e, p: p}
	if err := e.barriers.add(name, b.fire); err != nil {
		return nil, err
	}
	return b, nil
}

// Do runs the action, unless the barrier knows the ID. The action is in effect if the status is [Done], [Held] or [Confirmed]. Then data is
// what the action has made of it, also after a repeat. After [NotYet] the status is [Pending], and the caller must call Do again.
func (b *Barrier[T]) Do(ctx context.Context, tx pgx.Tx, id string, data *T) (Result, error) {
	c := command{subject: b.subject(id, do)}
	var err error
	c.Data, err = encode(data)
	if err != nil {
		return Result{}, explain(c.commandType(), err)
	}
	row, err := b.call(ctx, tx, c)
	if row.state == Done || row.state == Held || row.state == Confirmed {
		*data, err = decode[T](row.data)
	}
	return row.result(), err
}

// Confirm makes a hold final. The status is [Confirmed], or [Expired] if it is too late. A Confirm before Do is an error.
func (b *Barrier[T]) Confirm(ctx context.Context, tx pgx.Tx, id string) (Result, error) {
	row, err := b.call(ctx, tx, command{subject: b.subject(id, confirm)})
	return row.result(), err
}

// Undo reverses whatever is in effect, and blocks a later Do. It also succeeds if there is nothing to reverse.
//
// It does not tell a coordinator, so the saga of a served step may still complete. Use [Engine.Cancel] for that, and call Undo only to
// repair a saga that has ended.
func (b *Barrier[T]) Undo(ctx context.Context, tx pgx.Tx, id string) error {
	_, err := b.call(ctx, tx, command{subject: b.subject(id, undo)})
	return err
}

func (b *Barrier[T]) subject(id string, a action) subject {
	return subject{Version: messageVersion, Saga: b.p.Saga, ID: id, Step: b.p.Step, Action: a}
}

func (b *Barrier[T]) call(ctx context.Context, tx pgx.Tx, c command) (row barrierRow, err error) {
	err = checkID(c.ID)
	if err == nil {
		err = row.claim(ctx, b.engine, tx, c.subject)
	}
	if err == nil {
		err = batched(ctx, tx, func(batch *pgx.Batch) error {
			batch.Queue("RELEASE " + savepoint)
			return b.pass(ctx, tx, batch, &row, c)
		})
	}
	if err != nil {
		return barrierRow{}, explain(c.commandType(), err)
	}
	return row, nil
}

// pass applies the command to a claimed barrier, and queues the new state. If it succeeds, its savepoint is still set.
func (b *Barrier[T]) pass(ctx context.Context, tx pgx.Tx, batch *pgx.Batch, row *barrierRow, c command) error {
	before := row.state
	if err := b.apply(ctx, tx, row, c); err != nil {
		// The caller may be the Do of another barrier, whose savepoint has the same name. If this fails, so does the transaction.
		_, _ = tx.Exec(ctx, "ROLLBACK TO "+savepoint+"; RELEASE "+savepoint)
		return err
	}
	if row.state != before || row.dueIn > 0 {
		row.queueUpdate(b.engine, batch)
	}
	return nil
}

// errPastDeadline rolls back the new barrier of a command that is skipped.
var errPastDeadline = errors.New("the deadline of the command has passed")

// apply calls the function that the state of the barrier allows, if any.
func (b *Barrier[T]) apply(ctx context.Context, tx pgx.Tx, row *barrierRow, c command) error {
	if err := row.admit(c.subject); err != nil {
		return err
	}
	pastDeadline := !c.Deadline.IsZero() && row.now.After(c.Deadline)
	switch {
	case c.Action == do && pastDeadline && !row.begun():
		return errPastDeadline
	case c.Action == undo && c.Ran && row.state == Pending:
		return subscribe.Permanent(errors.New("the step has run, but its barrier is gone: the participant's database was restored or replaced"))
	case c.Action == undo:
		return b.undo(ctx, tx, row)
	case row.state == Held && row.overdue:
		return b.finish(ctx, tx, row, "Release", b.p.Release, Expired)
	case c.Action == do && (row.state == Pending || row.state == Rejected && c.Kind == retriable):
		return b.do(ctx, tx, row, c)
	case c.Action == confirm && row.state == Held:
		return b.finish(ctx, tx, row, "Confirm", b.p.Confirm, Confirmed)
	case c.Action == confirm && row.state == Pending:
		return subscribe.Permanent(errors.New("there is no hold to confirm"))
	}
	return nil
}

// lentTx is what the functions of a participant get. A commit by them would store the effect without the barrier's new state, so that it
// would be repeated.
type lentTx struct{ pgx.Tx }

func (lentTx) Commit(context.Context) error {
	return subscribe.Permanent(errors.New("a participant must not commit its transaction"))
}

func (b *Barrier[T]) do(ctx context.Context, tx pgx.Tx, row *barrierRow, c command) error {
	if c.Kind == compensable && b.p.Undo == nil && b.p.Hold == 0 {
		return subscribe.Permanent(errors.New("the saga may have to undo this step: set Participant.Undo, or make the step the Pivot"))
	}
	data, err := edit(c.Data, func(data *T) error { return b.p.Do(withID(ctx, row.id), lentTx{tx}, data) })
	if rejected, ok := errors.AsType[rejectedError](err); ok {
		row.state, row.reason = Rejected, rejected.reason
		_, err = tx.Exec(ctx, "ROLLBACK TO "+savepoint)
		return err
	}
	if notYet, ok := errors.AsType[notYetError](err); ok {
		row.await(c, notYet.after)
		_, err = tx.Exec(ctx, "ROLLBACK TO "+savepoint)
		return err
	}
	if err != nil {
		return fmt.Errorf("in Participant.Do: %w", err)
	}
	row.state, row.reason, row.data = Done, "", data
	if b.p.Hold > 0 {
		row.state = Held
		row.dueIn = b.p.Hold
	}
	return nil
}

func (b *Barrier[T]) undo(ctx context.Context, tx pgx.Tx, row *barrierRow) error {
	switch row.state {
	case Held:
		return b.finish(ctx, tx, row, "Release", b.p.Release, Undone)
	case Done, Confirmed:
		return b.finish(ctx, tx, row, "Undo", b.p.Undo, Undone)
	}
	row.state, row.reason = Undone, ""
	return nil
}

// finish calls one of the functions that follow Do, with the stored data.
func (b *Barrier[T]) finish(ctx context.Context, tx pgx.Tx, row *barrierRow, name string, fn func(context.Context, pgx.Tx, T) error, next Status) error {
	if fn == nil {
		return subscribe.Permanent(fmt.Errorf("the step is %s, and the participant has no %s", row.state, name))
	}
	data, err := decode[T](row.data)
	if err == nil {
		err = fn(withID(ctx, row.id), lentTx{tx}, data)
	}
	_, rejected := errors.AsType[rejectedError](err)
	_, notYet := errors.AsType[notYetError](err)
	if rejected || notYet {
		err = subscribe.Permanent(errors.New("only Do may return Reject or NotYet"))
	}
	if err != nil {
		return fmt.Errorf("in Participant.%s: %w", name, err)
	}
	row.state = next
	return nil
}

// fire handles the due time of a locked row.
func (b *Barrier[T]) fire(ctx context.Context, tx pgx.Tx, batch *pgx.Batch, row *barrierRow) error {
	ctx = outbox.WithHeaders(ctx, row.headers)
	handle := b.expire
	if row.state == Pending {
		handle = b.resume
	}
	if err := handle(ctx, tx, batch, row); err != nil {
		return fmt.Errorf("%s.%s: %w", row.saga, row.step, err)
	}
	return nil
}

// expire releases a hold, and tells its coordinator if it has one.
func (b *Barrier[T]) expire(ctx context.Context, tx pgx.Tx, batch *pgx.Batch, row *barrierRow) error {
	if err := b.finish(ctx, tx, row, "Release", b.p.Release, Expired); err != nil {
		return err
	}
	row.queueUpdate(b.engine, batch)
	if !row.started.Valid {
		return nil
	}
	r := reply{subject: b.subject(row.id, ""), Result: Expired}
	r.Started = row.started.Time.UTC()
	return b.engine.queueReply(ctx, batch, r)
}
