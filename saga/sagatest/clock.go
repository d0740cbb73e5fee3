package sagatest

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
)

// Advance lets time pass for timers, time limits, deadlines, holds and waiting steps, and handles those that are due then. It delivers nothing.
//
// The clock is that of Postgres, so Advance moves the due times instead. The ages of sagas stay as they are.
func (n *Network) Advance(d time.Duration) {
	n.t.Helper()
	n.collect()
	n.advanced += d
	moved := map[string]bool{} // services may share their tables
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var place string
			err := tx.QueryRow(ctx, `SELECT concat_ws('/', extract(epoch FROM pg_postmaster_start_time()), current_database(), $1::text)`, s.tables.Timers).
				Scan(&place)
			if err != nil || moved[place] {
				return err
			}
			moved[place] = true
			var batch pgx.Batch
			for _, table := range s.tables.Timed() {
				batch.Queue(`UPDATE `+table+` SET due_at = due_at - make_interval(secs => $1) WHERE due_at IS NOT NULL`, d.Seconds())
			}
			return tx.SendBatch(ctx, &batch).Close()
		})
	}
	for _, s := range n.services {
		err := s.engine.Tick(n.t.Context())
		if !errors.Is(err, errCrash) {
			n.must(err)
		}
	}
}

// waiting returns the time until the next time limit of each service whose sagas have one, and whether all of those sagas are stuck.
func (n *Network) waiting() (limits []time.Duration, allStuck bool) {
	n.t.Helper()
	allStuck = true
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var limit time.Duration
			var stuck bool
			err := tx.QueryRow(ctx, `SELECT min(due_at) - now(), bool_and(state = 'stuck') FROM `+s.tables.Instances+`
				WHERE due_at IS NOT NULL HAVING count(*) > 0`).Scan(&limit, &stuck)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			limits, allStuck = append(limits, max(limit, 0)), allStuck && stuck
			return err
		})
	}
	return limits, allStuck
}

// hasWokenStep reports whether a step that has returned saga.NotYet is due.
func (n *Network) hasWokenStep() (woken bool) {
	n.t.Helper()
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			return tx.QueryRow(ctx, `SELECT $1 OR EXISTS (SELECT FROM `+s.tables.Barriers+` WHERE due_at <= now() AND state = 'pending')`, woken).Scan(&woken)
		})
	}
	return woken
}
