package inbox

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// withPipelining lets a pool send BEGIN with the first statement. That must go through Exec, QueryRow or SendBatch.
// A type that embeds a pool stays as it is, because its BeginTx may do more.
func withPipelining(db Beginner) Beginner {
	if pool, ok := db.(*pgxpool.Pool); ok {
		return pipelinedPool{pool}
	}
	return db
}

type pipelinedPool struct{ pool *pgxpool.Pool }

// BeginTx only takes a connection.
func (db pipelinedPool) BeginTx(ctx context.Context, _ pgx.TxOptions) (pgx.Tx, error) {
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return &pipelinedTx{Tx: closedTx, conn: conn}, nil
}

// pipelinedTx holds its connection itself, because a transaction of the pool returns it only after a round trip.
type pipelinedTx struct {
	pgx.Tx // closed before the first statement, and after the end
	conn   *pgxpool.Conn
	begun  bool
	last   pgx.Batch // travels with COMMIT
}

// SendBatch puts BEGIN before the first batch. So read the results of that one only by callbacks.
func (tx *pipelinedTx) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	if tx.begun {
		return tx.Tx.SendBatch(ctx, batch)
	}
	var opening pgx.Batch
	opening.BeginTx(pgx.TxOptions{})
	opening.QueuedQueries = append(opening.QueuedQueries, batch.QueuedQueries...)
	results := tx.conn.SendBatch(ctx, &opening)
	tx.Tx = results.Tx()
	tx.begun = true
	return results
}

func (tx *pipelinedTx) Exec(ctx context.Context, query string, args ...any) (tag pgconn.CommandTag, err error) {
	if tx.begun {
		return tx.Tx.Exec(ctx, query, args...)
	}
	var batch pgx.Batch
	batch.Queue(query, args...).Exec(func(result pgconn.CommandTag) error {
		tag = result
		return nil
	})
	err = tx.SendBatch(ctx, &batch).Close()
	return tag, err
}

func (tx *pipelinedTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	if tx.begun {
		return tx.Tx.QueryRow(ctx, query, args...)
	}
	return scanFunc(func(dest ...any) error {
		var batch pgx.Batch
		batch.Queue(query, args...).QueryRow(func(row pgx.Row) error { return row.Scan(dest...) })
		return tx.SendBatch(ctx, &batch).Close()
	})
}

type scanFunc func(dest ...any) error

func (scan scanFunc) Scan(dest ...any) error { return scan(dest...) }

// Commit leaves the transaction to Rollback if a statement fails. Postgres then skips the rest of the batch.
func (tx *pipelinedTx) Commit(ctx context.Context) error {
	if tx.last.Len() == 0 {
		defer tx.release()
		return tx.Tx.Commit(ctx)
	}
	tx.last.Queue("commit").Exec(func(tag pgconn.CommandTag) error {
		if tag.String() != "COMMIT" {
			return pgx.ErrTxCommitRollback
		}
		return nil
	})
	err := tx.Tx.SendBatch(ctx, &tx.last).Close()
	const idle = 'I'
	hasEnded := tx.Conn() != nil && tx.Conn().PgConn().TxStatus() == idle // also after a COMMIT that has failed
	if hasEnded {
		tx.release()
	}
	return err
}

// Rollback asks the server even if nothing has begun, because [away] learns from it whether the server answers.
func (tx *pipelinedTx) Rollback(ctx context.Context) error {
	defer tx.release()
	if !tx.begun {
		return tx.conn.Ping(ctx)
	}
	return tx.Tx.Rollback(ctx)
}

// release returns the connection. A handler that has kept the transaction cannot reach it afterwards.
func (tx *pipelinedTx) release() {
	tx.Tx = closedTx
	tx.begun = true
	tx.conn.Release()
}

// closedTx is a transaction whose methods fail with pgx.ErrTxClosed.
var closedTx = func() pgx.Tx {
	var batch pgx.Batch
	batch.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&batch, pgx.ErrTxClosed).Tx()
}()
