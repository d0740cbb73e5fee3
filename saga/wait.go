package saga

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
)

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

// await keeps the data of a coordinator's command, so that Do can be called again without it.
func (r *barrierRow) await(c command, after time.Duration) {
	r.state = Pending
	r.reason = ""
	if r.started.Valid && !c.Started.IsZero() {
		r.data = c.Data
		r.dueIn = after
	}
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
