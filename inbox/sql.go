package inbox

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// closeNextConnection closes the connection that the pool would use next, because a *sql.Tx does not reveal its own.
// That is the one which was returned last. If another goroutine was faster, a later failure closes the right one.
func closeNextConnection(ctx context.Context, db *sql.DB) {
	if conn, err := db.Conn(ctx); err == nil {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // this also closes conn
	}
}

// SQLTx is a transaction of database/sql, or of a library that builds on it.
type SQLTx interface {
	statements
	Commit() error
	Rollback() error
}

type statements interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// ForTx is [Inbox.For] for libraries such as GORM and sqlx. begin starts a transaction, and returns it twice: as handlers want it, and as
// the inbox does.
//
// ForTx cannot close a connection that is read-only. Use pgx's driver with target_session_attrs=read-write in the DSN,
// or limit the age of connections with SetConnMaxLifetime.
//
// The repository has recipes for both libraries in examples/orm.
func ForTx[Tx any](b Inbox, consumer string, begin func(context.Context) (Tx, SQLTx, error)) func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error) {
	open := func(ctx context.Context) (transaction[Tx], error) {
		tx, plain, err := begin(ctx)
		if err != nil || plain == nil {
			return transaction[Tx]{}, cmp.Or(err, errors.New("inbox: the function of ForTx has returned no SQLTx"))
		}
		return transaction[Tx]{session: sqlSession(ctx, plain), tx: tx, commit: plain.Commit, rollback: plain.Rollback}, nil
	}
	return func(ctx context.Context, id string, fn func(Tx) error) (bool, error) {
		return handle(ctx, b, open, consumer, id, fn)
	}
}

func sqlSession(ctx context.Context, db statements) session {
	return session{
		exec: func(query string, args ...any) (int64, error) {
			result, err := db.ExecContext(ctx, query, args...)
			if err != nil {
				return 0, err
			}
			return result.RowsAffected()
		},
		// GORM's QueryRowContext returns a row that panics if the statement cannot be prepared.
		query: func(query string, args ...any) row {
			rows, err := db.QueryContext(ctx, query, args...)
			return firstRow{rows, err}
		},
	}
}

type firstRow struct {
	rows *sql.Rows
	err  error
}

func (r firstRow) Scan(dest ...any) error {
	if r.err != nil {
		return r.err
	}
	if !r.rows.Next() {
		return cmp.Or(r.rows.Err(), sql.ErrNoRows)
	}
	return cmp.Or(r.rows.Scan(dest...), r.rows.Close())
}
