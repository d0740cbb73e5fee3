package services

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/saga"
)

// startWaiting starts a saga whose step b says "not yet", and whose later calls of b succeed.
func (b *bank) startWaiting(id string) {
	b.failIn("do b", saga.NotYet(time.Minute))
	b.start(id, "")
	b.exchange(nil)
	b.want(id, saga.Running, "do a")
	b.failIn("", nil)
}

func (b *bank) wake(id string) error {
	return b.commit(func(ctx context.Context, tx pgx.Tx) error { return b.barriers["b"].Wake(ctx, tx, id) })
}

func TestSagaStepWaits(t *testing.T) {
	b := parallelBank(t, "a b+ c")
	const completed = "do a, do b, do c, confirm b, completed"
	for id, resume := range map[string]func(){
		"by its time": func() { b.Advance(time.Minute) },
		"by Wake": func() {
			must(t, b.wake("by Wake"))
			b.Advance(0)
		},
		"by a repeat past its deadline": func() {
			must(t, b.engine.Retry(t.Context(), "move", "by a repeat past its deadline", "now"))
			b.exec("UPDATE saga_barriers SET due_at = due_at + interval '1 day'; UPDATE saga_instances SET due_at = due_at + interval '1 day'")
			b.Advance(time.Hour)
		},
	} {
		b.startWaiting(id)
		b.start("beside "+id, "")
		b.exchange(nil)
		b.want("beside "+id, saga.Completed, completed)
		b.Advance(time.Second)
		b.want(id, saga.Running, "do a")

		resume()
		b.exchange(nil)
		equal(t, "its change to the data", b.want(id, saga.Completed, completed).Data.Receipts["b"], "b")
		must(t, b.wake(id))
		b.Advance(holdTime)
		equal(t, "messages after a second answer", len(b.Take()), 0)
	}
	must(t, b.wake("unknown"))
	equal(t, "barriers of an unknown saga", b.query("SELECT count(*)::text FROM saga_barriers WHERE id = 'unknown'"), "0")
	wantError(t, b.wake(""), saga.ErrInvalid)
}

func TestSagaStepWaitsInVain(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startWaiting("1")
	b.failIn("do b", saga.NotYet(time.Minute))
	b.Settle(nil)
	equal(t, "reason", b.want("1", saga.Compensated, "do a, undo a, compensated").Reason, "b timed out")
	equal(t, "dead letters", len(b.DeadLetters), 0)

	b.failIn("", nil)
	must(t, b.wake("1"))
	b.Advance(day)
	b.want("1", saga.Compensated, "do a, undo a, compensated")
}

func TestSagaWaitingStepFails(t *testing.T) {
	b := parallelBank(t, "a b")
	b.startWaiting("1")
	b.failIn("do b", errors.New("for a moment"))
	must(t, b.wake("1"))
	says(t, b.engine.Tick(t.Context()), "move.b: in Participant.Do: for a moment")
	equal(t, "failing", b.metrics()["timers_failing"], 1)

	b.failIn("do b", subscribe.Permanent(errors.New("a bug")))
	b.Advance(time.Minute)
	b.exchange(nil)
	b.wantStuck("1", "b: do failed: in Participant.Do: a bug", "do a")
	b.failIn("do b", saga.NotYet(time.Minute))
	b.Advance(time.Minute)
	equal(t, "waiting steps", b.query("SELECT count(due_at)::text FROM saga_barriers"), "0")
	must(t, b.engine.Retry(t.Context(), "move", "1", "fixed"))
	b.exchange(nil)

	b.failIn("do b", saga.Reject("declined"))
	b.Advance(time.Minute)
	b.failIn("undo a", saga.NotYet(time.Minute))
	says(t, b.Deliver(b.hop(1)...), "only Do may return Reject or NotYet")
	b.failIn("", nil)
	b.Settle(nil)
	equal(t, "reason", b.want("1", saga.Compensated, "do a, undo a, compensated").Reason, "b rejected: declined")
}

// The answer is stored after Do has looked for it, but before its new barrier is committed.
func TestSagaWakeMeetsAnUncommittedDo(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "")
	command := b.hop(2)
	woken := make(chan error, 1)
	b.fail = func(string) error {
		go func() { woken <- b.wake("1") }()
		eventually(t, "Wake waits or has returned", func() bool {
			const blocked = "SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
			return len(woken) > 0 || b.query(blocked) == "1"
		})
		return saga.NotYet(day)
	}
	must(t, b.Deliver(command...))
	must(t, <-woken)
	b.failIn("", nil)
	b.Advance(0)
	b.exchange(nil)
	b.want("1", saga.Completed, "do a, do b, completed")
}

func TestSagaBarrierWithoutCoordinatorSaysNotYet(t *testing.T) {
	b := parallelBank(t, "a")
	for _, want := range []saga.Status{saga.Pending, saga.Done} {
		b.failIn("do a", map[saga.Status]error{saga.Pending: saga.NotYet(time.Minute)}[want])
		b.Advance(day)
		equal(t, "calls by the engine", b.calls("1"), "")
		must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
			result, err := b.barriers["a"].Do(ctx, tx, "1", &transfer{ID: "1", Receipts: b.receipts})
			equal(t, "status", result.Status, want)
			return err
		}))
	}
}
