package saga

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/inbox"
)

// SQLTx is a transaction of database/sql, with pgx's driver or lib/pq, or of a library that builds on it. With GORM, it is
// tx.Statement.ConnPool.(saga.SQLTx).
type SQLTx = inbox.SQLTx

// session is a transaction of pgx or of database/sql.
type session interface {
	// scan reads the first row of a query into fields, or returns pgx.ErrNoRows.
	scan(ctx context.Context, fields []any, query string, args ...any) error
	// send runs statements whose results are not needed.
	send(ctx context.Context, batch *pgx.Batch) error
}

type pgxSession struct{ tx pgx.Tx }

func (s pgxSession) scan(ctx context.Context, fields []any, query string, args ...any) error {
	return s.tx.QueryRow(ctx, query, args...).Scan(fields...)
}

func (s pgxSession) send(ctx context.Context, batch *pgx.Batch) error {
	return s.tx.SendBatch(ctx, batch).Close()
}

type sqlSession struct{ tx SQLTx }

func (s sqlSession) scan(ctx context.Context, fields []any, query string, args ...any) error {
	rows, err := s.tx.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	if !rows.Next() {
		return cmp.Or(rows.Err(), rows.Close(), pgx.ErrNoRows)
	}
	return cmp.Or(rows.Scan(fields...), rows.Close())
}

func (s sqlSession) send(ctx context.Context, batch *pgx.Batch) error {
	for _, statement := range batch.QueuedQueries {
		if _, err := s.tx.ExecContext(ctx, statement.SQL, statement.Arguments...); err != nil {
			return err
		}
	}
	return nil
}
