package saga

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// Get returns a saga with its data and history, or [ErrNotFound].
func (e *Engine) Get(ctx context.Context, name, id string) (Instance[json.RawMessage], error) {
	return get[json.RawMessage](ctx, e, name, id)
}

func get[T any](ctx context.Context, e *Engine, name, id string) (s Instance[T], err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		s, err = read[T](ctx, e, pgxSession{tx}, name, id)
		return err
	})
	return s, explain("get", err)
}

func read[T any](ctx context.Context, e *Engine, db session, name, id string) (Instance[T], error) {
	r, err := e.load(ctx, db, name, id, "")
	if err != nil {
		return Instance[T]{}, err
	}
	data, err := decode[T](r.data)
	return instanceOf(r, data), err
}

// Retry sends the present command again, to the address in the present definition, and restarts its time limit. A stuck saga stays stuck until the reply arrives.
//
// Like Cancel and Resolve, it needs a note of at most 1000 bytes for the history, and returns [ErrState] if the saga does not allow it.
func (e *Engine) Retry(ctx context.Context, name, id, note string) error {
	return explain("retry", e.intervene(ctx, name, id, note, nil, (*progress).retry))
}

// Cancel begins the compensation. That is possible until the pivot or the first confirm is sent. Without a pivot it is possible again when a
// hold has expired: then confirmed steps are undone too.
//
// A saga can also be cancelled if its pivot is itself a hold that has expired. If the compensation has begun or ended already, for whatever
// reason, Cancel succeeds and changes nothing.
//
// After a failover, later steps may have run in commits that are lost. Cancel then returns [ErrTryAgain], until a participant has answered
// that its step still waits, or the saga has become stuck. A saga without a waiting step runs on, so it may soon be too late.
func (e *Engine) Cancel(ctx context.Context, name, id, note string) error {
	return explain("cancel", e.intervene(ctx, name, id, note, nil, (*progress).cancel))
}

// Resolve ends a stuck saga as [Completed] or [Compensated], and calls OnEnd. It sends nothing: correct the participants' data first.
// If a command that was on its way takes effect afterwards, the saga becomes stuck again.
//
// An open hold still expires, and a step that waits after [NotYet] still runs when its answer arrives. OnEnd is not called if the saga has
// ended with the same outcome before. If the engine does not define the saga, Resolve is [Engine.ResolveWithoutOnEnd].
func (e *Engine) Resolve(ctx context.Context, name, id string, outcome State, note string) error {
	return e.resolve(ctx, name, id, outcome, note, e.sagas.get(name).onEnd)
}

// ResolveWithoutOnEnd is [Engine.Resolve] for a saga whose OnEnd cannot succeed, for example because its data no longer fits the type of the
// definition. Do the work of OnEnd by hand. The history and the log say that it was skipped.
func (e *Engine) ResolveWithoutOnEnd(ctx context.Context, name, id string, outcome State, note string) error {
	return e.resolve(ctx, name, id, outcome, note, nil)
}

func (e *Engine) resolve(ctx context.Context, name, id string, outcome State, note string, onEnd endFunc) error {
	err := e.intervene(ctx, name, id, note, onEnd, func(p *progress, note string) error { return p.resolve(outcome, note) })
	if errors.Is(err, errOnEnd) {
		err = fmt.Errorf("%w; to end the saga without OnEnd, use Engine.ResolveWithoutOnEnd, or skip_on_end over HTTP", err)
	}
	return explain("resolve", err)
}

func (e *Engine) intervene(ctx context.Context, name, id, note string, onEnd endFunc, change func(p *progress, note string) error) error {
	if err := checkNote(note); err != nil {
		return err
	}
	return e.commit(ctx, name, id, onEnd, func(r *sagaRow) error { return change(&r.progress, note) })
}
