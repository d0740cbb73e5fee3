// Package outboxtest shows a test which events a service has written, without walferry and without a broker.
package outboxtest

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/outbox"
)

// Written runs action, and returns the events that were committed to the table of w meanwhile, by any driver. Events of a transaction that
// has rolled back are not among them. Tests that run in parallel need a table each.
func Written(t testing.TB, w *outbox.Writer, db outbox.Querier, action func()) []outbox.Record {
	t.Helper()
	read := func() []outbox.Record {
		records, err := w.Records(t.Context(), db)
		if err != nil {
			t.Fatal(err)
		}
		return records
	}
	old := map[string]bool{}
	for _, r := range read() {
		old[r.Headers["id"]] = true
	}
	action()
	return slices.DeleteFunc(read(), func(r outbox.Record) bool { return old[r.Headers["id"]] })
}

// Tx is a transaction that records what Writer.Write writes in it, also logical messages. The zero value needs no database: Exec, Begin,
// Commit and Rollback succeed, and other methods panic.
type Tx struct {
	pgx.Tx // gets all statements, if it is not nil

	// Records are the events so far. A rollback removes them.
	Records []outbox.Record

	committed bool
	parent    *Tx // of a savepoint
}

// Begin starts a savepoint. Its commit adds its records to those of tx.
func (tx *Tx) Begin(ctx context.Context) (_ pgx.Tx, err error) {
	nested := &Tx{parent: tx}
	if tx.Tx != nil {
		if nested.Tx, err = tx.Tx.Begin(ctx); err != nil {
			return nil, err
		}
	}
	return nested, nil
}

// RecordEvent is called by the Writer.
func (tx *Tx) RecordEvent(r outbox.Record) { tx.Records = append(tx.Records, r) }

// Exec runs a statement, if there is a database.
func (tx *Tx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if tx.Tx == nil {
		return pgconn.CommandTag{}, nil
	}
	return tx.Tx.Exec(ctx, sql, args...)
}

// Commit keeps the records, unless it fails.
func (tx *Tx) Commit(ctx context.Context) (err error) {
	if tx.Tx != nil {
		err = tx.Tx.Commit(ctx)
	}
	if err == nil && !tx.committed && tx.parent != nil {
		tx.parent.Records = append(tx.parent.Records, tx.Records...)
	}
	if tx.committed = tx.committed || err == nil; !tx.committed {
		tx.Records = nil
	}
	return err
}

// Rollback removes the records, unless they are committed.
func (tx *Tx) Rollback(ctx context.Context) error {
	if !tx.committed {
		tx.Records = nil
	}
	if tx.Tx == nil {
		return nil
	}
	return tx.Tx.Rollback(ctx)
}
