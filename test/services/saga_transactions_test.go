package services

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

func TestSagaIsReadInItsTransaction(t *testing.T) {
	b := parallelBank(t, "a")
	must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		_, err := b.move.GetIn(ctx, tx, "1")
		wantError(t, err, saga.ErrNotFound)
		_, err = b.move.Start(ctx, tx, "1", transfer{Reject: "a"})
		must(t, err)
		acquired := b.pool.Stat().AcquireCount()
		s, err := b.move.GetIn(ctx, tx, "1")
		equal(t, "state and data", string(s.State)+" "+s.Data.Reject, "running a")
		equal(t, "connections", b.pool.Stat().AcquireCount(), acquired)
		return err
	}))
}

func TestSagaInATransactionOfDatabaseSQL(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			b := parallelBank(t, "a b")
			ctx := t.Context()
			pool, err := sql.Open(driver, b.dsn)
			must(t, err)
			defer pool.Close()
			pool.SetMaxOpenConns(1)
			transact := func(end func(*sql.Tx) error, work func(*sql.Tx)) {
				tx, err := pool.BeginTx(ctx, nil)
				must(t, err)
				work(tx)
				must(t, end(tx))
			}
			const id = `1'"\ é`
			start := func(tx *sql.Tx) {
				_, err := b.move.GetSQL(ctx, tx, id)
				wantError(t, err, saga.ErrNotFound)
				wantError(t, b.move.CancelSQL(ctx, tx, id, "early"), saga.ErrNotFound)
				for _, want := range []bool{true, false} {
					started, err := b.move.StartSQL(ctx, tx, id, transfer{ID: id, Receipts: b.receipts})
					must(t, err)
					equal(t, "started", started, want)
				}
				s, err := b.move.GetSQL(ctx, tx, id)
				must(t, err)
				equal(t, "data", s.Data.ID, id)
				equal(t, "time limit", s.Due.Sub(s.Started), stepTimeout)
			}
			cancel := func(tx *sql.Tx) {
				must(t, b.move.CancelSQL(ctx, tx, id, "not wanted"))
				must(t, b.move.CancelSQL(ctx, tx, id, "twice"))
				s, err := b.move.GetSQL(ctx, tx, id)
				must(t, err)
				equal(t, "state", s.State, saga.Compensating)
			}

			transact((*sql.Tx).Rollback, start)
			equal(t, "messages after a rollback", len(b.Take()), 0)
			transact((*sql.Tx).Commit, start)
			b.hop(2)
			transact((*sql.Tx).Rollback, cancel)
			b.want(id, saga.Running, "do a")
			transact((*sql.Tx).Commit, cancel)
			b.exchange(nil)
			b.want(id, saga.Compensated, "do a, undo a, compensated")

			b.startWaiting("waiting")
			b.exec(`UPDATE saga_instances SET progress = progress::jsonb || '{"server": "2000-01-01T00:00:00Z"}'`)
			transact((*sql.Tx).Commit, func(tx *sql.Tx) {
				wantError(t, b.move.CancelSQL(ctx, tx, "waiting", "after a failover"), saga.ErrTryAgain)
			})
			wake := func(tx *sql.Tx) { must(t, b.barriers["b"].WakeSQL(ctx, tx, "waiting")) }
			transact((*sql.Tx).Rollback, wake)
			b.Advance(0)
			b.want("waiting", saga.Running, "do a")
			transact((*sql.Tx).Commit, wake)
			b.Advance(0)
			b.exchange(nil)
			b.want("waiting", saga.Completed, "do a, do b, completed")

			schedule := func(tx *sql.Tx) {
				for _, timer := range []saga.Timer{
					{Name: "after", After: time.Hour},
					{Name: "at", At: time.Now().Add(2 * time.Hour)},
					{Name: "every", Every: 3 * time.Hour},
					{Name: "cancelled", After: time.Hour},
				} {
					timer.Event = outbox.Event{AggregateType: "bank", AggregateID: timer.Name, Type: "Due"}
					must(t, b.engine.ScheduleSQL(ctx, tx, timer))
				}
				for _, want := range []bool{true, false} {
					cancelled, err := b.engine.UnscheduleSQL(ctx, tx, "cancelled")
					must(t, err)
					equal(t, "cancelled", cancelled, want)
				}
			}
			transact((*sql.Tx).Rollback, schedule)
			equal(t, "timers after a rollback", b.query("SELECT count(*)::text FROM saga_timers"), "0")
			transact((*sql.Tx).Commit, schedule)
			for _, want := range []string{"after", "at", "every"} {
				b.Advance(time.Hour)
				events := b.Take()
				if len(events) != 1 || string(events[0].Key) != want {
					t.Fatalf("got the events %q, want that of the timer %s", events, want)
				}
			}
		})
	}
}
