package saga

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"
)

// Get returns a saga with its data and history, or [ErrNotFound].
func (e *Engine) Get(ctx context.Context, name, id string) (Instance[json.RawMessage], error) {
	return get[json.RawMessage](ctx, e, name, id)
}

func get[T any](ctx context.Context, e *Engine, name, id string) (s Instance[T], err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		r, err := e.load(ctx, tx, name, id, "")
		if err != nil {
			return err
		}
		data, err := decode[T](r.data)
		s = instanceOf(r, data)
		return err
	})
	return s, explain("get", err)
}

// Retry sends the present command again, and restarts its time limit. A stuck saga stays stuck until the reply arrives.
//
// Like Cancel and Resolve, it needs a note of at most 1000 bytes for the history, and returns [ErrState] if the saga does not allow it.
func (e *Engine) Retry(ctx context.Context, name, id, note string) error {
	return explain("retry", e.transact(ctx, func(tx pgx.Tx) error { return e.intervene(ctx, tx, name, id, note, (*progress).retry) }))
}

// Cancel begins the compensation. That is possible until the pivot or the first confirm is sent. Without a pivot it is possible again when a
// hold has expired: then confirmed steps are undone too.
//
// A saga can also be cancelled if its pivot is itself a hold that has expired.
func (e *Engine) Cancel(ctx context.Context, name, id, note string) error {
	return explain("cancel", e.transact(ctx, func(tx pgx.Tx) error { return e.intervene(ctx, tx, name, id, note, (*progress).cancel) }))
}

// Resolve ends a stuck saga as [Completed] or [Compensated], and calls OnEnd. It sends nothing: correct the participants' data first.
// If a command that was on its way takes effect afterwards, the saga becomes stuck again.
//
// Do not replay the dead letters of a resolved saga, because a command that has not run yet would take effect. An open hold still expires.
// OnEnd is not called if the saga has ended with the same outcome before.
func (e *Engine) Resolve(ctx context.Context, name, id string, outcome State, note string) error {
	resolve := func(p *progress, note string) error { return p.resolve(outcome, note) }
	return explain("resolve", e.transact(ctx, func(tx pgx.Tx) error { return e.intervene(ctx, tx, name, id, note, resolve) }))
}

func (e *Engine) intervene(ctx context.Context, tx pgx.Tx, name, id, note string, change func(p *progress, note string) error) error {
	if err := checkText("the note", note, maxNoteBytes); err != nil {
		return err
	}
	return e.update(ctx, tx, name, id, func(r *sagaRow) error { return change(&r.progress, note) })
}
