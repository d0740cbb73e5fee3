package inbox

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// transaction is an open transaction of any driver.
type transaction[Tx any] struct {
	session
	tx               Tx
	commit, rollback func() error
	disconnect       func() // closes the connection of the open transaction; nil if it cannot be replaced
}

// session runs statements in a transaction.
type session struct {
	exec  func(query string, args ...any) (rows int64, err error)
	query func(query string, args ...any) row

	limits limits // for its first INSERT to set; nil in a transaction of the caller
}

type opener[Tx any] func(context.Context) (transaction[Tx], error)

func pgxSession(ctx context.Context, db Querier) session {
	return session{
		exec: func(query string, args ...any) (int64, error) {
			tag, err := db.Exec(ctx, query, args...)
			return tag.RowsAffected(), err
		},
		query: func(query string, args ...any) row { return db.QueryRow(ctx, query, args...) },
	}
}

func pgxOpener(db Beginner) opener[pgx.Tx] {
	return func(ctx context.Context) (transaction[pgx.Tx], error) {
		tx, err := db.BeginTx(ctx, pgx.TxOptions{})
		t := transaction[pgx.Tx]{
			session:  pgxSession(ctx, tx),
			tx:       tx,
			commit:   func() error { return tx.Commit(ctx) },
			rollback: func() error { return tx.Rollback(ctx) },
		}
		if !isSingleConnection(db) {
			t.disconnect = func() {
				// This fails if the transaction has ended, because the connection may then belong to another goroutine.
				_, err := tx.Exec(ctx, "ROLLBACK")
				if err == nil && tx.Conn() != nil {
					_ = tx.Conn().Close(ctx)
				}
			}
		}
		return t, err
	}
}

// isSingleConnection reports whether db is a *pgx.Conn or a *pgxpool.Conn, or embeds one.
func isSingleConnection(db Beginner) bool {
	_, plain := db.(interface{ PgConn() *pgconn.PgConn })
	_, acquired := db.(interface{ Conn() *pgx.Conn })
	return plain || acquired
}

// readOnly is the SQLSTATE of a write in a read-only session. Such a session can outlast its cause: it keeps the
// settings with which it began, and stays on a server that has become a standby. So a pool must not use it again.
const readOnly = "25006"

// judgedError says whether the database is to blame, and not the event. The package consume then counts no attempt.
type judgedError struct {
	error
	unavailable bool
}

func (e judgedError) Unwrap() error     { return e.error }
func (e judgedError) Unavailable() bool { return e.unavailable }

// Transact is [Inbox.Handle] for work that recognizes duplicates by itself. It needs no table and remembers no ID. Like Handle, it starts again
// after a deadlock or a serialization failure, and its errors say whether the database is unavailable.
//
// It sets no limits, because that takes a query, and fn may have to begin with SET TRANSACTION or LOCK TABLE. [Pipeline] sets them.
func Transact(ctx context.Context, db Beginner, fn func(tx pgx.Tx) error) error {
	_, err := transact(ctx, pgxOpener(db), rememberNothing, fn)
	return err
}

func rememberNothing(transaction[pgx.Tx]) (fresh bool, err error) { return true, nil }

// transact runs remember and, if that finds something new, fn, in one transaction. It starts again after a conflict.
func transact[Tx any](ctx context.Context, open opener[Tx], remember func(transaction[Tx]) (bool, error), fn func(Tx) error) (fresh bool, err error) {
	err = restart(ctx, func() (err error) {
		asked := time.Now()
		t, err := open(ctx)
		if err != nil {
			return judgedError{err, true}
		}
		defer func() {
			if sqlState(err) == readOnly && t.disconnect != nil {
				t.disconnect()
			}
			_ = t.rollback() // does nothing if the transaction has ended
		}()
		if fresh, err = remember(t); err != nil {
			return judgedError{err, !badID(err)}
		}
		began := time.Now()
		if fresh {
			err = fn(t.tx)
		}
		if err == nil {
			err = t.commit()
		}
		// If the wait for the connection took more than a tenth of the time, fn has not had its chance.
		starved := errors.Is(ctx.Err(), context.DeadlineExceeded) && began.Sub(asked) > time.Since(asked)/10
		if err != nil && (!fresh || starved || serverFault(err) || t.rollback() != nil && away(ctx, open)) {
			return judgedError{err, true}
		}
		return err
	})
	return fresh && err == nil, err
}

// badID reports whether an ID can never be stored: it is empty, no valid text, or too long for the index.
func badID(err error) bool {
	return errors.Is(err, errBadID) || strings.HasPrefix(sqlState(err), "22") || strings.HasPrefix(sqlState(err), "54")
}

// serverFault reports whether Postgres says that it shuts down, has crashed, is starting, is read-only, or has no disk space or connections left.
func serverFault(err error) bool {
	return slices.Contains([]string{"57P01", "57P02", "57P03", readOnly, "53100", "53300"}, sqlState(err))
}

// away confirms an outage. A broken connection alone is none, because a handler can break it each time, for example by taking too long.
func away[Tx any](ctx context.Context, open opener[Tx]) bool {
	if errors.Is(ctx.Err(), context.Canceled) && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return false // the caller has given up
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	t, err := open(ctx)
	return err != nil || t.rollback() != nil
}
