package services

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// timeOut lets a time limit pass, and delivers its notice. It returns the commands that follow.
func (b *bank) timeOut() []outbox.Record {
	b.t.Helper()
	b.Advance(stepTimeout)
	return b.exchange(isCommand)
}

// The row alone goes back, as after the restore of a backup. OnEnd has run in a commit that is lost too.
func TestSagaCatchesUpAfterARestore(t *testing.T) {
	b := parallelBank(t, "a b!")
	b.start("1", "")
	b.exec("CREATE TABLE backup AS TABLE saga_instances")
	b.Settle(nil)
	b.want("1", saga.Completed, "do a, do b, completed")
	b.exec("DELETE FROM saga_instances; INSERT INTO saga_instances TABLE backup; DELETE FROM calls WHERE call = 'completed'")
	b.Settle(nil)
	b.want("1", saga.Completed, "do a, do b, completed")
}

// coordinateOn returns a bank that only coordinates, with its tables on a server. Its network also has the participants of b.
func (b *bank) coordinateOn(pg *servers.PG) *bank {
	pool, err := pgxpool.New(b.t.Context(), pg.DSN("postgres"))
	must(b.t, err)
	b.t.Cleanup(pool.Close)
	c := &bank{Network: sagatest.New(b.t), database: b.database, pool: pool, receipts: b.receipts}
	c.engine = c.Add(saga.Config{DB: pool, Outbox: b.cfg.Outbox, Router: &c.router, Log: b.cfg.Log}, c.router.Handle)
	c.move, err = saga.Define(c.engine, saga.Definition[transfer]{Name: "move", Steps: []saga.Step{
		{Name: "a", To: "bank", Timeout: stepTimeout},
		{Name: "b", To: "bank", Timeout: stepTimeout, Pivot: true},
	}})
	must(b.t, err)
	c.Add(b.cfg, func(ctx context.Context, m event.Message) error {
		if isCommand(outbox.Record{Headers: m.Headers}) {
			return b.router.Handle(ctx, m)
		}
		return nil
	})
	c.Take() // earlier messages
	return c
}

// The sagas complete on the primary, while its standby has only their first command, or the repeat of that.
func TestSagaCatchesUpAfterAFailover(t *testing.T) {
	participants := parallelBank(t, "a b!")
	primary := site.Postgres(t, servers.PostgresOptions{})
	b := participants.coordinateOn(primary)
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"})
	must(t, err)
	t.Cleanup(func() { _ = standby.Close() })
	b.start("repeated", "")
	b.Take()
	repeat := b.timeOut()
	b.start("sent", "")
	replica := connect(t, standby.DSN("postgres"))
	eventually(t, "the standby has both sagas", func() bool {
		var sagas int
		return replica.QueryRow(t.Context(), "SELECT count(*) FROM saga_instances").Scan(&sagas) == nil && sagas == 2
	})
	must(t, standby.Promote(t.Context()))
	must(t, b.Deliver(repeat...))
	b.exchange(nil)
	ids := []string{"sent", "repeated"}
	for _, id := range ids {
		b.want(id, saga.Completed, "do a, do b")
	}

	b = participants.coordinateOn(standby)
	equal(t, "repeats", len(b.timeOut()), 2) // they are lost: the participant is away too
	for _, id := range ids {
		b.want(id, saga.Running, "do a, do b")
	}
	repeats := b.timeOut()
	for _, id := range ids {
		b.wantStuck(id, "later steps may have run before a failover", "do a, do b")
	}
	must(t, b.Deliver(repeats...))
	b.exchange(nil)
	for _, id := range ids {
		b.want(id, saga.Completed, "do a, do b")
	}
}

func TestSagaStillTimesOutAfterARestart(t *testing.T) {
	participants := parallelBank(t, "a b!")
	pg := site.Postgres(t, servers.PostgresOptions{})
	b := participants.coordinateOn(pg)
	b.start("1", "")
	b.timeOut()
	b.pool.Close()
	must(t, errors.Join(pg.Stop("fast"), pg.Start(t.Context())))
	b = participants.coordinateOn(pg)
	b.timeOut()
	b.want("1", saga.Running, "")
	b.timeOut()
	b.want("1", saga.Compensating, "")
}
