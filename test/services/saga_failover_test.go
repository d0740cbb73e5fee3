package services

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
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
	c.move, err = saga.Define(c.engine, saga.Definition[transfer]{Name: "move", Steps: b.steps})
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
	b.Advance(0)
	equal(t, "commands that ask", len(b.Take()), 2) // they are lost: the participant is away too
	equal(t, "repeats", len(b.timeOut()), 2)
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
	b.start("cancelled", "")
	b.timeOut()
	b.pool.Close()
	must(t, errors.Join(pg.Stop("fast"), pg.Start(t.Context())))
	b = participants.coordinateOn(pg)
	b.Advance(0)
	equal(t, "commands after the restart", len(b.Take()), 0)
	must(t, b.cancel("cancelled"))
	b.timeOut()
	b.want("1", saga.Running, "")
	b.timeOut()
	b.want("1", saga.Compensating, "")
}

func (b *bank) cancel(id string) error {
	return b.engine.Cancel(b.t.Context(), "move", id, "by the customer")
}

// failOver makes the sagas look as if another server had written them. If there is a table backup, they return to that. It returns the
// commands of a coordinator that starts afterwards.
func (b *bank) failOver() []outbox.Record {
	b.t.Helper()
	if b.query("SELECT (to_regclass('backup') IS NOT NULL)::text") == "true" {
		b.exec("DELETE FROM saga_instances; INSERT INTO saga_instances TABLE backup; DELETE FROM calls WHERE call = 'completed'")
	}
	b.exec(`UPDATE saga_instances SET progress = progress::jsonb || '{"server": "2000-01-01T00:00:00Z"}'`)
	engine, _ := deploy[transfer](b)
	must(b.t, engine.Tick(b.t.Context()))
	return b.Take()
}

// The step has answered after one failover. That answer arrives once more after the next one, when the order is shipped.
func TestSagaTrustsOnlyTheAnswerToItsQuestion(t *testing.T) {
	b := parallelBank(t, "a b c!")
	b.startWaiting("1")
	b.exec("CREATE TABLE backup AS TABLE saga_instances")
	b.failIn("do b", saga.NotYet(day))
	must(t, b.Deliver(b.failOver()...))
	waiting := b.Take()
	equal(t, "answers", len(waiting), 1)
	must(t, b.Deliver(waiting...))
	b.failIn("", nil)
	must(t, b.wake("1"))
	b.Settle(nil)

	question := b.failOver()
	must(t, b.Deliver(waiting...))
	wantError(t, b.cancel("1"), saga.ErrTryAgain)
	must(t, b.Deliver(question...))
	b.exchange(nil)
	b.want("1", saga.Completed, "do a, do b, do c, completed")
}

// A consumer that crashes with the database gets its last replies again. They are for a step that the row has not reached.
func TestSagaCatchesUpWithRepliesToLostCommands(t *testing.T) {
	b := parallelBank(t, "a b c!")
	b.start("1", "")
	b.exec("CREATE TABLE backup AS TABLE saga_instances")
	replyOfB := b.hop(3)
	must(t, b.Deliver(replyOfB...))
	replyOfC := b.hop(1)

	question := b.failOver()
	must(t, b.Deliver(replyOfB...))
	wantError(t, b.cancel("1"), saga.ErrTryAgain)
	must(t, b.Deliver(replyOfC...))
	wantError(t, b.cancel("1"), saga.ErrState)
	must(t, b.Deliver(question...))
	b.exchange(nil)
	b.want("1", saga.Completed, "do a, do b, do c, completed")
}

// The row is back at its first step, whose hold is confirmed. So the other steps have run too.
func TestSagaLearnsOfLostStepsFromAConfirmedHold(t *testing.T) {
	t.Parallel()
	for steps, want := range map[string]struct {
		err   error
		state saga.State
		calls string
	}{
		"a+ b!": {saga.ErrState, saga.Stuck, "do a, do b, confirm a"},
		"a+ b":  {nil, saga.Compensated, "do a, do b, confirm a, undo b, undo a, compensated"},
	} {
		t.Run(steps, func(t *testing.T) {
			b := parallelBank(t, steps)
			b.start("1", "")
			b.exec("CREATE TABLE backup AS TABLE saga_instances")
			b.exchange(nil)
			must(t, b.Deliver(b.failOver()...))
			b.Settle(nil)
			b.wantStuck("1", "a reply contradicts", "do a, do b, confirm a")
			wantError(t, b.cancel("1"), want.err)
			b.exchange(nil)
			b.want("1", want.state, want.calls)
		})
	}
}

func TestSagaKeepsAShippedOrderWhoseHoldExpiresAfterAFailover(t *testing.T) {
	b := parallelBank(t, "a+ b!")
	b.start("1", "")
	b.exec("CREATE TABLE backup AS TABLE saga_instances")
	shipped := b.hop(3)
	b.failOver()
	must(t, b.Deliver(shipped...))
	b.exec("UPDATE saga_barriers SET due_at = now() WHERE state = 'held'")
	b.Advance(0)
	b.exchange(nil)
	b.wantStuck("1", "a: the hold has expired", "do a, do b, release a")
}

// The reply of the later step is lost with the commit that handled it, so nothing shows yet that the step has run.
func TestSagaIsNotCompensatedForAnExpiredHoldWhileLaterStepsAreInDoubt(t *testing.T) {
	t.Parallel()
	for _, steps := range []string{"a+ b!", "a+ b"} {
		t.Run(steps, func(t *testing.T) {
			b := parallelBank(t, steps)
			b.start("1", "")
			b.exec("CREATE TABLE backup AS TABLE saga_instances")
			b.hop(3)
			b.failOver()
			b.exec("UPDATE saga_barriers SET due_at = now() WHERE state = 'held'")
			b.Advance(0)
			b.exchange(nil)
			b.wantStuck("1", "later steps may have run", "do a, do b, release a")
		})
	}
}

// A person may have repaired the saga in the commits that are lost, so its problem is no reason to trust the row.
func TestSagaThatWasStuckBeforeAFailoverAsksToo(t *testing.T) {
	t.Parallel()
	for name, becomeStuck := range map[string]func(b *bank, question []outbox.Record){
		"the step fails again": func(b *bank, question []outbox.Record) {
			b.wantDeadLetter(question...)
			b.exchange(nil)
		},
		"the participant is away": func(b *bank, _ []outbox.Record) {
			b.timeOut()
			wantError(b.t, b.cancel("1"), saga.ErrTryAgain)
			b.timeOut()
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := parallelBank(t, "a b c!")
			b.failIn("do b", subscribe.Permanent(errors.New("a bug")))
			b.start("1", "")
			b.wantDeadLetter(b.hop(2)...)
			b.exchange(nil)
			b.want("1", saga.Stuck, "do a")

			question := b.failOver()
			wantError(t, b.cancel("1"), saga.ErrTryAgain)
			becomeStuck(b, question)
			must(t, b.cancel("1"))
			b.exchange(nil)
			b.want("1", saga.Compensated, "do a, undo a, compensated")
		})
	}
}

// Release 0.5.0 notes a failover, but does not ask. It may do so beside an engine that has already looked for such sagas.
func TestSagaAsksWhenCancelSaysToTryAgain(t *testing.T) {
	b := parallelBank(t, "a b c!")
	b.startWaiting("1")
	b.failIn("do b", saga.NotYet(day))
	b.exec(`UPDATE saga_instances SET progress = progress::jsonb || '{"failed_over": true}'`)

	response := httptest.NewRecorder()
	b.engine.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/move/1/cancel", strings.NewReader(`{"note": "n"}`)))
	equal(t, "status", response.Code, http.StatusServiceUnavailable)
	must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		err := b.move.Cancel(ctx, tx, "1", "n")
		wantError(t, err, saga.ErrTryAgain)
		equal(t, "looks like too late", errors.Is(err, saga.ErrState), false)
		equal(t, "a consumer counts no attempt", subscribe.IsUnavailable(err), true)
		return nil
	}))

	b.Advance(0)
	b.exchange(nil)
	must(t, b.cancel("1"))
	b.exchange(nil)
	b.want("1", saga.Compensated, "do a, undo a, compensated")
}

func TestSagaNoticesAFailoverIfAFunctionIsWithheld(t *testing.T) {
	b := parallelBank(t, "a b!")
	b.exec("ALTER FUNCTION pg_catalog.pg_last_wal_receive_lsn RENAME TO withheld")
	b.start("1", "")
	b.Take()
	must(t, b.Deliver(b.failOver()...))
	b.exchange(nil)
	b.want("1", saga.Completed, "do a, do b, completed")
}
