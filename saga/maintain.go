package saga

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Maintain deletes at most deleteBatch rows at a time, and then pauses, so that handlers hardly notice it.
const (
	deleteBatch = 1000
	deletePause = 100 * time.Millisecond
)

// Maintain deletes the sagas and barriers that are older than [Config.KeepSagas] and [Config.KeepBarriers], and returns how many.
// [Engine.Run] calls it once an hour. It never deletes a stuck saga, an open hold, or a barrier that was created by a method of [Barrier].
//
// The start time of the latest saga that has lost a barrier is stored as the horizon. A command that finds no barrier is refused unless its
// saga has started after that. So a message cannot take effect twice, however late it is.
//
// A refused command becomes a dead letter, so a saga that lasts longer than KeepBarriers can become stuck.
//
// Barriers that were created by a method of Barrier have no start time. If you know how late a repeated call can be, delete them yourself:
//
//	DELETE FROM saga_barriers WHERE started_at IS NULL AND state <> 'held' AND updated_at < now() - interval '1 year';
func (e *Engine) Maintain(ctx context.Context) (removed int64, err error) {
	sagas, err := e.deleteOld(ctx, e.cfg.KeepSagas, `WITH gone AS (
			DELETE FROM `+e.tables.Instances+` WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM `+e.tables.Instances+`
				WHERE state IN ('completed', 'compensated') AND started_at < now() - $1::interval AND finished_at < now() - $1::interval
				LIMIT $2 FOR UPDATE SKIP LOCKED))
			RETURNING 1)
		SELECT count(*) FROM gone`)
	if err != nil {
		return sagas, explain("delete finished sagas", err)
	}
	barriers, err := e.deleteOld(ctx, e.cfg.KeepBarriers, `WITH gone AS (
			DELETE FROM `+e.tables.Barriers+` WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM `+e.tables.Barriers+`
				WHERE state <> 'held' AND started_at < now() - $1::interval AND updated_at < now() - $1::interval
				ORDER BY started_at LIMIT $2 FOR UPDATE SKIP LOCKED))
			RETURNING saga, started_at),
		noted AS (
			INSERT INTO `+e.tables.Horizons+` AS h (saga, started_at) SELECT saga, max(started_at) FROM gone GROUP BY saga ORDER BY saga
			ON CONFLICT (saga) DO UPDATE SET started_at = greatest(h.started_at, excluded.started_at))
		SELECT count(*) FROM gone`)
	return sagas + barriers, explain("delete old barriers", err)
}

func (e *Engine) deleteOld(ctx context.Context, keep time.Duration, statement string) (removed int64, err error) {
	for {
		var n int64
		err := e.transact(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, statement, interval(keep), deleteBatch).Scan(&n) })
		if err != nil {
			return removed, err
		}
		removed += n
		if n < deleteBatch {
			return removed, nil
		}
		pause(ctx, deletePause)
	}
}
