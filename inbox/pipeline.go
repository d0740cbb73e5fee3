package inbox

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Pipeline is [Transact] with fewer round trips. The statements that first queues travel with BEGIN, and fn runs if
// they succeed. Those that fn queues in last travel with COMMIT, so their callbacks cannot prevent it.
//
// That needs a *pgxpool.Pool. Any other db gets its calls of BeginTx and Commit, and the batches between them.
//
// If the first statements get no answer, for example because they wait for a lock, the database counts as unavailable.
func Pipeline(ctx context.Context, db Beginner, first func(*pgx.Batch) error, fn func(tx pgx.Tx, last *pgx.Batch) error) error {
	if pool, ok := db.(*pgxpool.Pool); ok { // not a type that embeds one: its BeginTx may do more
		db = pipelinedPool{pool}
	}
	_, err := transact(ctx, pgxOpener(db), rememberNothing, func(tx pgx.Tx) error {
		var opening pgx.Batch
		pipelined, isPipelined := tx.(*pipelinedTx)
		if isPipelined {
			opening.BeginTx(pgx.TxOptions{})
		}
		if where, args := limitsOf(ctx).where(); where != "" {
			opening.Queue("SELECT 1"+where, args...)
		}
		if err := first(&opening); err != nil {
			return err
		}
		if err := send(ctx, tx, &opening); err != nil {
			return judgeOpening(tx, err)
		}
		if isPipelined {
			return fn(tx, &pipelined.last)
		}
		var last pgx.Batch
		if err := fn(tx, &last); err != nil {
			return err
		}
		return send(ctx, tx, &last)
	})
	return err
}

func send(ctx context.Context, tx pgx.Tx, batch *pgx.Batch) error {
	if batch.Len() == 0 {
		return nil
	}
	return tx.SendBatch(ctx, batch).Close()
}

// judgeOpening blames the database if the first round trip has cost the connection, as for a BEGIN that fails.
func judgeOpening(tx pgx.Tx, err error) error {
	if conn := tx.Conn(); conn != nil && conn.IsClosed() {
		return judgedError{err, true}
	}
	return err
}

type pipelinedPool struct{ pool *pgxpool.Pool }

// BeginTx only takes a connection. The first batch must have the BEGIN.
func (db pipelinedPool) BeginTx(ctx context.Context, _ pgx.TxOptions) (pgx.Tx, error) {
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return &pipelinedTx{Tx: closedTx(), conn: conn}, nil
}

// pipelinedTx holds its connection itself, because a transaction of the pool returns it only after a round trip.
type pipelinedTx struct {
	pgx.Tx // closed before the first batch, and after the end
	conn   *pgxpool.Conn
	begun  bool
	last   pgx.Batch
}

func (tx *pipelinedTx) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	if tx.begun {
		return tx.Tx.SendBatch(ctx, batch)
	}
	results := tx.conn.SendBatch(ctx, batch)
	tx.Tx = results.Tx()
	tx.begun = true
	return results
}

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
	err := send(ctx, tx.Tx, &tx.last)
	if err == nil {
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
	tx.Tx = closedTx()
	tx.begun = true
	tx.conn.Release()
}

// closedTx returns a transaction whose methods fail with pgx.ErrTxClosed.
func closedTx() pgx.Tx {
	var batch pgx.Batch
	batch.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&batch, pgx.ErrTxClosed).Tx()
}
