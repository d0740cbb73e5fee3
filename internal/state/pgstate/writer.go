package pgstate

import (
	"context"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
)

// fence is the right to do a job for a database, until another process claims it.
type fence struct {
	*link
	job   string
	epoch int64
}

// claim fences the earlier holder of the job, and waits for its write in progress. An epoch is at least the time, so that none is used again
// after a restore.
func (f *fence) claim(ctx context.Context) error {
	if err := f.create(ctx, f.refusePublished, func(what string) { f.store.Log.Info().Msg(what) }); err != nil {
		return err
	}
	return f.query(ctx, `insert into walferry_state.writers as w values ($1, $2, extract(epoch from now()) * 1000000)
		on conflict (owner, job) do update set epoch = greatest(w.epoch + 1, excluded.epoch) returning epoch, `+durably,
		[]any{f.store.Key, f.job}, []any{&f.epoch, nil}, nil)
}

// write runs the WITH queries in sql. They get the owner as $1, a and b as $2 and $3, and must change nothing unless the query held has a row.
func (f *fence) write(ctx context.Context, sql string, a, b any) error {
	var held bool
	err := f.query(ctx, "with held as (select from walferry_state.writers where owner = $1 and job = $4 and epoch = $5 for update), "+
		sql+" select exists(select from held), "+durably, []any{f.store.Key, a, b, f.job, f.epoch}, []any{&held, nil}, nil)
	if err == nil && !held {
		return f.explain(checkpoint.ErrFenced)
	}
	return err
}

// writer implements checkpoint.Store.
type writer struct {
	fence
	values state.Values
	noCopy bool // the last copy of the checkpoint has failed
}

func (w *writer) Values() map[string][]byte { return w.values }

func (w *writer) Write(ctx context.Context, values map[string][]byte) error {
	var keys []string
	var contents [][]byte
	for key, value := range values {
		keys, contents = append(keys, key), append(contents, value)
	}
	if err := w.write(ctx, putSQL, keys, contents); err != nil {
		return err
	}
	for key, value := range values {
		w.values[key] = value
		if value == nil {
			delete(w.values, key)
		}
	}
	if value, ok := values[w.store.Key]; ok && w.store.CopyPath != "" { // after the commit, so that only a restore puts the copy ahead
		err := w.store.writeCopy(value)
		if err != nil && !w.noCopy {
			w.store.Log.Warn().Err(err).Msg("the copy of the checkpoint cannot be written: a restore of the database may go unnoticed")
		}
		w.noCopy = err != nil
	}
	return nil
}

// Awaited reports whether a command waits for a checkpoint: see Store.Hurry. Because the writer has this method, a checkpoint.Keeper rarely
// writes progress without events. After an error it returns true, so that Write finds out more.
func (w *writer) Awaited(ctx context.Context) bool {
	hurried, err := w.look(ctx)
	return err != nil || hurried
}
