package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// Coordinator starts the sagas of one definition, and handles their replies.
type Coordinator[T any] struct {
	engine *Engine
	name   string
	steps  []step
	onEnd  func(context.Context, pgx.Tx, Instance[T]) error

	backlog backlog
}

var (
	errNoRouter = errors.New("saga: Define and Serve need Config.Router")
	errOnEnd    = errors.New("OnEnd")
)

// Define checks a definition, and adds the handlers of its replies and timeout notices to the engine's router. Call it before the consumer runs.
func Define[T any](e *Engine, d Definition[T]) (*Coordinator[T], error) {
	if e.cfg.Router == nil {
		return nil, errNoRouter
	}
	steps, err := d.plan()
	if err != nil {
		return nil, explain("define "+d.Name, err)
	}
	c := &Coordinator[T]{engine: e, name: d.Name, steps: steps, onEnd: d.OnEnd}
	if err := e.sagas.add(d.Name, defined{steps: steps, onEnd: c.end}); err != nil {
		return nil, err
	}
	e.counts.add(d.Name)
	e.route(d.Name, replyType(d.Name), c.handleReply)
	e.route(d.Name, noticeType(d.Name), c.handleNotice)
	return c, nil
}

// Start begins a saga if tx commits. If one with this ID exists, it does nothing and returns false. After an error, roll back.
//
// The ID has at most 255 bytes. Never use it for another saga of this name. All commands get the outbox headers of ctx, such as its trace.
// If the topic contains {aggregateid}, the ID must be valid in a topic.
func (c *Coordinator[T]) Start(ctx context.Context, tx pgx.Tx, id string, data T) (started bool, err error) {
	return c.start(ctx, pgxSession{tx}, id, data)
}

// StartSQL is [Coordinator.Start] for database/sql, GORM and sqlx.
func (c *Coordinator[T]) StartSQL(ctx context.Context, tx SQLTx, id string, data T) (started bool, err error) {
	return c.start(ctx, sqlSession{tx}, id, data)
}

func (c *Coordinator[T]) start(ctx context.Context, db session, id string, data T) (started bool, err error) {
	defer func() { err = explain("start "+c.name, err) }()
	if err := checkID(id); err != nil {
		return false, err
	}
	encoded, err := encode(&data)
	if err != nil {
		return false, err
	}
	if _, err := decode[T](encoded); err != nil { // OnEnd would fail, after all steps have run
		return false, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	r := sagaRow{saga: c.name, id: id, data: encoded}
	r.progress = progress{Phase: Running, Steps: slices.Clone(c.steps), Headers: c.engine.cfg.Outbox.Headers(ctx)}
	r.advance()
	return r.insert(ctx, c.engine, db)
}

// Get is [Engine.Get] with decoded data. It takes a connection of the pool, so inside a transaction use [Coordinator.GetIn].
func (c *Coordinator[T]) Get(ctx context.Context, id string) (Instance[T], error) {
	return get[T](ctx, c.engine, c.name, id)
}

// GetIn is [Coordinator.Get] in the caller's transaction. It sees what that has started or cancelled, and locks nothing.
func (c *Coordinator[T]) GetIn(ctx context.Context, tx pgx.Tx, id string) (Instance[T], error) {
	s, err := read[T](ctx, c.engine, pgxSession{tx}, c.name, id)
	return s, explain("get", err)
}

// GetSQL is [Coordinator.GetIn] for database/sql, GORM and sqlx.
func (c *Coordinator[T]) GetSQL(ctx context.Context, tx SQLTx, id string) (Instance[T], error) {
	s, err := read[T](ctx, c.engine, sqlSession{tx}, c.name, id)
	return s, explain("get", err)
}

// Cancel is [Engine.Cancel] in the caller's transaction. The compensation is logged and counted even if that is rolled back.
func (c *Coordinator[T]) Cancel(ctx context.Context, tx pgx.Tx, id, note string) error {
	return c.cancel(ctx, pgxSession{tx}, id, note)
}

// CancelSQL is [Coordinator.Cancel] for database/sql, GORM and sqlx.
func (c *Coordinator[T]) CancelSQL(ctx context.Context, tx SQLTx, id, note string) error {
	return c.cancel(ctx, sqlSession{tx}, id, note)
}

// cancel needs no OnEnd: a running saga has a step to undo, so it does not end here.
func (c *Coordinator[T]) cancel(ctx context.Context, db session, id, note string) error {
	if err := checkNote(note); err != nil {
		return explain("cancel", err)
	}
	r, err := c.engine.update(ctx, db, c.name, id, func(r *sagaRow) error { return r.cancel(note) })
	if err == nil {
		r.report(ctx, c.engine)
	}
	return explain("cancel", err)
}

func (c *Coordinator[T]) end(ctx context.Context, tx pgx.Tx, unsent *pgx.Batch, r *sagaRow) error {
	if c.onEnd == nil {
		return nil
	}
	if err := tx.SendBatch(ctx, unsent).Close(); err != nil { // OnEnd may read its saga
		return err
	}
	*unsent = pgx.Batch{}
	data, err := decode[T](r.data)
	if err == nil {
		s := instanceOf(r, data)
		s.State = r.Phase // the outcome, even if the saga stays stuck
		err = c.onEnd(ctx, tx, s)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errOnEnd, err)
	}
	return nil
}

func (c *Coordinator[T]) handleReply(ctx context.Context, e event.Event) error {
	r, err := readReply(e)
	if err == nil {
		err = c.handle(ctx, r.subject, "reply "+string(r.Result), func(row *sagaRow) error { return subscribe.Permanent(c.apply(row, r)) })
	}
	// A command can be published before its saga is visible. So the reply for a young saga is tried again.
	if errors.Is(err, ErrNotFound) && time.Since(r.Started) > minKeep {
		err = subscribe.Permanent(fmt.Errorf("%w: it has expired, or the database was restored", err))
	}
	if isDeadLetter(err) {
		id := cmp.Or(string(e.Key), r.ID)
		return c.engine.reportPermanent(ctx, err, func(ctx context.Context) error { return c.reportDeadLetter(ctx, id, err) })
	}
	return err
}

func (c *Coordinator[T]) handleNotice(ctx context.Context, e event.Event) error {
	n, err := readNotice(e)
	if err != nil {
		return err
	}
	err = c.handle(ctx, n.subject, "timeout notice", func(row *sagaRow) error {
		if s := row.step(n.Step); s != nil {
			row.receiveNotice(n.At, c.backlog.noteNotice(s, cmp.Or(n.Written, n.At), row.now))
		}
		return nil
	})
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// handle applies a reply or a notice to its saga. If the consumer gives it up, the saga's history has it under the name message.
func (c *Coordinator[T]) handle(ctx context.Context, about subject, message string, change func(*sagaRow) error) error {
	return c.engine.watch(ctx,
		func() error { return c.update(ctx, about.ID, change) },
		func(ctx context.Context, reason string) error { return c.reportGivenUp(ctx, about, message, reason) })
}

func (c *Coordinator[T]) update(ctx context.Context, id string, change func(*sagaRow) error) error {
	return c.engine.commit(ctx, c.name, id, c.end, change)
}

func (c *Coordinator[T]) apply(row *sagaRow, r reply) error {
	if !r.Started.IsZero() && !r.Started.Equal(row.started) {
		return errors.New("the member started differs from that of the commands: the reply is for another saga with the same ID")
	}
	awaited := row.current()
	accepted, err := row.receive(r)
	isAnswered := awaited != nil && awaited.is(Done, Held, Rejected)
	if isAnswered {
		c.backlog.noteAnswer(awaited, awaited.isDelayedBy(row.Outage), row.now)
	}
	if !accepted || r.Changes == nil {
		return err
	}
	row.edited = true
	row.data, err = applyChanges[T](row.data, r.Changes, r.Lossless)
	if err != nil {
		return fmt.Errorf("the changes of step %s: %w", r.Step, err)
	}
	return nil
}

// reportDeadLetter tells a saga that one of its replies has failed permanently.
func (c *Coordinator[T]) reportDeadLetter(ctx context.Context, id string, cause error) error {
	return c.tell(ctx, id, func(row *sagaRow) { row.receiveDeadLetter(clip(cause.Error())) })
}

// reportGivenUp tells a saga that a message has used up its attempts.
func (c *Coordinator[T]) reportGivenUp(ctx context.Context, about subject, message, reason string) error {
	return c.tell(ctx, about.ID, func(row *sagaRow) {
		if s := row.step(about.Step); s != nil {
			row.receiveGivenUp(s, about.Action, message, reason)
		}
	})
}

// tell stores a report about a message. It succeeds if there is no saga to tell, because the message would otherwise block its key forever.
func (c *Coordinator[T]) tell(ctx context.Context, id string, report func(*sagaRow)) error {
	err := c.update(ctx, id, func(row *sagaRow) error {
		report(row)
		return nil
	})
	namesNoSaga := errors.Is(err, ErrNotFound) || errors.Is(err, ErrInvalid)
	if namesNoSaga || errors.Is(err, errUnreadable) {
		return nil
	}
	return err
}
