package sagatest

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
)

// standby has the unfinished sagas of each service as they were at [LoseCommits].
//
// It cannot take back what OnEnd writes to the tables of a service. So it takes over before an OnEnd is committed.
type standby struct {
	services []service
	sagas    [][]storedSaga // by the index of the service
	takeOver bool           // the end of a saga was lost
}

type storedSaga struct {
	Saga, ID, State, Data, Progress string
	Wait                            *time.Duration // until its time limit
}

func (n *Network) newStandby() *standby {
	n.t.Helper()
	copied := &standby{services: n.services}
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			rows, err := tx.Query(ctx, `SELECT saga, id, state, data::text, progress::text, due_at - now() FROM `+s.tables.Instances+`
				WHERE finished_at IS NULL`)
			if err != nil {
				return err
			}
			sagas, err := pgx.CollectRows(rows, pgx.RowToStructByPos[storedSaga])
			copied.sagas = append(copied.sagas, sagas)
			return err
		})
	}
	return copied
}

// commit loses a transaction that ends one of the sagas. Its service believes that it is committed.
func (s *standby) commit(ctx context.Context, tx pgx.Tx, service int) error {
	for _, saga := range s.sagas[service] {
		var ended bool
		err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM `+s.services[service].tables.Instances+`
			WHERE saga = $1 AND id = $2 AND finished_at IS NOT NULL)`, saga.Saga, saga.ID).Scan(&ended)
		if err != nil || ended {
			s.takeOver = ended
			return errors.Join(err, tx.Rollback(ctx))
		}
	}
	return tx.Commit(ctx)
}

// failOver puts the sagas back, as rows that another server has written.
func (n *Network) failOver() {
	n.t.Helper()
	if n.standby == nil {
		return
	}
	for i, sagas := range n.standby.sagas {
		s := n.services[i]
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var batch pgx.Batch
			for _, saga := range sagas {
				batch.Queue(`UPDATE `+s.tables.Instances+` SET state = $3, data = $4::text::json, due_at = now() + $6::interval,
						progress = jsonb_set($5::text::jsonb, '{server}', '"2000-01-01T00:00:00Z"')::json
					WHERE saga = $1 AND id = $2`, saga.Saga, saga.ID, saga.State, saga.Data, saga.Progress, saga.Wait)
			}
			return tx.SendBatch(ctx, &batch).Close()
		})
	}
	n.standby = nil
}
