package inbox

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Pipeline is [Transact] with limits and fewer round trips. The statements that first queues travel with BEGIN, and
// fn runs if they succeed. Those that fn queues in last travel with COMMIT, so their callbacks cannot prevent it.
//
// That needs a *pgxpool.Pool. Any other db gets its calls of BeginTx and Commit, and the batches between them.
//
// If the first statements get no answer, for example because they wait for a lock, the database counts as unavailable.
func Pipeline(ctx context.Context, db Beginner, first func(*pgx.Batch) error, fn func(tx pgx.Tx, last *pgx.Batch) error) error {
	_, err := transact(ctx, pgxOpener(withPipelining(db)), rememberNothing, func(tx pgx.Tx) error {
		var opening pgx.Batch
		if values := limitsOf(ctx); values != nil {
			opening.Queue(selectLimits, values...)
		}
		if err := first(&opening); err != nil {
			return err
		}
		if err := tx.SendBatch(ctx, &opening).Close(); err != nil {
			return judgeOpening(tx, err)
		}
		if pipelined, ok := tx.(*pipelinedTx); ok {
			return fn(tx, &pipelined.last)
		}
		var last pgx.Batch
		if err := fn(tx, &last); err != nil || last.Len() == 0 {
			return err
		}
		return tx.SendBatch(ctx, &last).Close()
	})
	return err
}

// judgeOpening blames the database if the first round trip has cost the connection, as for a BEGIN that fails.
func judgeOpening(tx pgx.Tx, err error) error {
	if conn := tx.Conn(); conn != nil && conn.IsClosed() {
		return judgedError{err, true}
	}
	return err
}
