package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
)

const (
	fireBatch   = 100
	fireTimeout = 30 * time.Second // of one transaction
)

// dueRow is a timer, a saga, a hold or a waiting step whose time has come.
type dueRow interface {
	fields() []any
	// fire must move or remove the due time. The row is locked.
	fire(ctx context.Context, e *Engine, tx pgx.Tx, batch *pgx.Batch) error
}

// queue is a table with due times. Instances share its rows by SKIP LOCKED, and a row is changed in the transaction that has its effect.
type queue struct {
	engine         *Engine
	table, columns string
	newRow         func() dueRow
	size           int // rows in a transaction

	condition string          // limits the rows to those that this engine can fire, with $1
	names     func() []string // the value of $1

	visitsFirst bool // on a new server, visitSagas runs before the due rows are fired
}

// work fires the due rows, even if the visit before that has failed.
func (q queue) work(ctx context.Context) error {
	err := q.drain(ctx)
	server, isNew := errors.AsType[newServerError](err)
	if !isNew {
		return err
	}
	q.visitsFirst = false
	return errors.Join(q.engine.visitSagas(ctx, server.started), q.drain(ctx))
}

// drain fires all rows that are due. If a batch fails, it tries its rows singly. A row that fails alone is postponed, so it keeps no
// other waiting. drain returns the first such error.
func (q queue) drain(ctx context.Context) (first error) {
	defer func() { first = explain("handle what is due in "+q.table, first) }()
	began := time.Now()
	// After an error, return in time for the log, even if postponed rows keep becoming due.
	for suspects := 0; first == nil || time.Since(began) < logInterval; {
		size := q.size
		if suspects > 0 {
			size = 1
			suspects--
		}
		taken, err := q.fire(ctx, size)
		switch {
		case err == nil && len(taken) == size: // more may be due
		case err == nil || len(taken) == 0 || subscribe.IsUnavailable(err) && size > 1:
			return cmp.Or(first, err)
		case len(taken) > 1:
			suspects = len(taken)
		default:
			first = cmp.Or(first, err)
			if err := q.postpone(ctx, taken[0]); err != nil {
				return fmt.Errorf("%w; postpone the row: %w", first, err)
			}
		}
	}
	return first
}

// fire handles the earliest due rows in one transaction. It returns their ctids, also after an error.
func (q queue) fire(ctx context.Context, size int) (taken []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()
	defer func() { // as in a handler, a panic in Release or Do is an error of its row
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
	}()
	var due []dueRow
	err = q.engine.transact(ctx, func(tx pgx.Tx) (err error) {
		var server time.Time
		due, taken, server, err = q.lock(ctx, tx, size)
		if err != nil {
			return err
		}
		if q.visitsFirst && q.engine.visitedServer.Load() != server.UnixMicro() {
			taken = nil // no row is at fault
			return newServerError{server}
		}
		return batched(ctx, tx, func(batch *pgx.Batch) error {
			for _, row := range due {
				if err := row.fire(ctx, q.engine, tx, batch); err != nil {
					return err
				}
			}
			return nil
		})
	})
	if err != nil {
		return taken, err
	}
	for _, row := range due {
		if saga, ok := row.(*sagaRow); ok {
			saga.report(ctx, q.engine)
		}
	}
	return taken, nil
}

// lock returns the earliest due rows, and when their server was started. The join yields that time even if no row is due.
func (q queue) lock(ctx context.Context, tx pgx.Tx, size int) (due []dueRow, ctids []string, server time.Time, err error) {
	var args []any
	if q.names != nil {
		args = append(args, q.names())
	}
	rows, err := tx.Query(ctx, fmt.Sprintf(`SELECT server, due.* FROM pg_postmaster_start_time() AS server LEFT JOIN (
			SELECT due_at AS since, ctid::text, %s FROM %s WHERE due_at <= now() %s ORDER BY due_at LIMIT %d FOR UPDATE SKIP LOCKED
		) AS due ON true ORDER BY due.since`, q.columns, q.table, q.condition, size), args...)
	if err != nil {
		return nil, nil, server, err
	}
	defer rows.Close()
	for err == nil && rows.Next() {
		var ctid string
		r := q.newRow()
		fields := append([]any{&server, nil, &ctid}, r.fields()...) // Scan skips a column for nil
		isDue := rows.RawValues()[1] != nil
		if !isDue {
			clear(fields[1:])
		}
		err = rows.Scan(fields...)
		if isDue {
			due = append(due, r)
			ctids = append(ctids, ctid)
		}
	}
	return due, ctids, server, cmp.Or(err, rows.Err())
}

// postpone waits a second longer after each failure, up to a minute. If the row has changed meanwhile, it has another ctid and stays as it is.
func (q queue) postpone(ctx context.Context, ctid string) error {
	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()
	return q.engine.transact(ctx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `UPDATE `+q.table+` SET due_at = now() + least(failures + 1, 60) * interval '1 second', failures = failures + 1
			WHERE ctid = $1::text::tid AND due_at <= now()`, ctid)
		return err
	})
}
