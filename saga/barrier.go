package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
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

type notYetError struct{ after time.Duration }

func (notYetError) Error() string { return "the step waits" }

// NotYet returns the error by which [Participant.Do] waits, for example for the answer of another system. What Do has written is rolled
// back. [Engine.Run] calls Do again after the duration, or earlier after [Barrier.Wake]. The command counts as handled, so waiting uses no
// attempt and delays no other message.
//
// The step's Timeout still applies. If the saga is compensated meanwhile, the wait ends, and Undo is not called. So ask the other system
// in an earlier step, whose Undo withdraws the request.
func NotYet(after time.Duration) error {
	if after < time.Millisecond || after > maxTimeout {
		return subscribe.Permanent(fmt.Errorf("%w: NotYet got %v, want a millisecond to a year", ErrInvalid, after))
	}
	return notYetError{after}
}

// Wake lets [Engine.Run] call a waiting Do as soon as tx commits. Call it in the transaction that stores what Do waits for, before that
// locks other rows. It does nothing if the step has not begun or has finished, so an answer may come early, late or twice.
func (b *Barrier[T]) Wake(ctx context.Context, tx pgx.Tx, id string) error {
	return b.wake(ctx, pgxSession{tx}, id)
}

// WakeSQL is [Barrier.Wake] for database/sql, GORM and sqlx.
func (b *Barrier[T]) WakeSQL(ctx context.Context, tx SQLTx, id string) error {
	return b.wake(ctx, sqlSession{tx}, id)
}

func (b *Barrier[T]) wake(ctx context.Context, db session, id string) error {
	action := "wake " + b.p.Saga + "." + b.p.Step
	if err := checkID(id); err != nil {
		return explain(action, err)
	}
	// An UPDATE would miss the uncommitted barrier of a Do that is just deciding to wait. The INSERT waits for it. If the INSERT comes first,
	// that Do waits for tx, and the row is only a lock.
	var batch pgx.Batch
	batch.Queue(`INSERT INTO `+b.engine.tables.Barriers+` AS b (saga, id, step, headers) VALUES ($1, $2, $3, '{}')
		ON CONFLICT (saga, id, step) DO UPDATE SET due_at = now() WHERE b.state = 'pending' AND b.due_at IS NOT NULL`, b.p.Saga, id, b.p.Step)
	batch.Queue(`DELETE FROM `+b.engine.tables.Barriers+`
		WHERE saga = $1 AND id = $2 AND step = $3 AND state = 'pending' AND started_at IS NULL`, b.p.Saga, id, b.p.Step)
	return explain(action, db.send(ctx, &batch))
}

// resume calls a waiting Do again, and replies as to its command. A permanent error ends the wait, and makes the saga stuck.
func (b *Barrier[T]) resume(ctx context.Context, tx pgx.Tx, batch *pgx.Batch, row *barrierRow) error {
	c := command{subject: b.subject(row.id, do), Data: row.data}
	c.Started = row.started.Time.UTC()
	if _, err := tx.Exec(ctx, savepoint); err != nil {
		return err
	}
	failure := b.do(ctx, tx, row, c)
	if failure != nil && !isDeadLetter(failure) {
		return failure
	}
	row.queueUpdate(b.engine, batch)
	if failure == nil {
		return b.queueState(ctx, batch, c, row)
	}
	if _, err := tx.Exec(ctx, "ROLLBACK TO "+savepoint); err != nil {
		return err
	}
	return b.engine.queueReply(ctx, batch, reply{subject: c.subject, Result: failed, Reason: clip(failure.Error())})
}
