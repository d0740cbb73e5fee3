package services

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// schedule sets timers whose events have their names as keys.
func (b *bank) schedule(timers ...saga.Timer) {
	b.t.Helper()
	must(b.t, b.commit(func(ctx context.Context, tx pgx.Tx) (err error) {
		for _, timer := range timers {
			timer.Event.AggregateType, timer.Event.AggregateID, timer.Event.Type = "bank", timer.Name, "Due"
			err = errors.Join(err, b.engine.Schedule(ctx, tx, timer))
		}
		return err
	}))
}

func (b *bank) unschedule(name string) (cancelled bool) {
	b.t.Helper()
	must(b.t, b.commit(func(ctx context.Context, tx pgx.Tx) (err error) {
		cancelled, err = b.engine.Unschedule(ctx, tx, name)
		return err
	}))
	return cancelled
}

// runInstance runs another engine on the same tables, until the test ends.
func (b *bank) runInstance() {
	cfg := b.cfg
	cfg.DB = b.newPool()
	engine, err := saga.NewEngine(cfg)
	must(b.t, err)
	var running sync.WaitGroup
	running.Go(func() { engine.Run(b.t.Context()) })
	b.t.Cleanup(running.Wait)
}

func TestSagaTimers(t *testing.T) {
	t.Parallel()
	onPostgres(t, func(t *testing.T, db *database) {
		b := newBank(db, "a")
		after := func(d time.Duration, want string) {
			t.Helper()
			b.Advance(d)
			var keys []string
			for _, r := range b.Take() {
				keys = append(keys, string(r.Key))
			}
			equal(t, "events", fmt.Sprint(keys), want)
		}
		daily := saga.Timer{Name: "daily", Every: day}
		b.schedule(daily, saga.Timer{Name: "moved", After: time.Hour}, saga.Timer{Name: "cancelled", After: time.Hour},
			saga.Timer{Name: "at", At: time.Now().Add(2 * time.Hour)}, saga.Timer{Name: "past", At: time.Unix(0, 0)})
		b.schedule(saga.Timer{Name: "moved", After: 3 * time.Hour})
		equal(t, "cancelled in time", b.unschedule("cancelled"), true)
		after(time.Hour, "[past]")
		after(3*time.Hour, "[at moved]")
		equal(t, "cancelled too late", b.unschedule("at"), false)
		b.schedule(daily)
		after(20*time.Hour, "[daily]")
		after(5*day+22*time.Hour, "[daily]")
		after(time.Hour, "[]")
		after(time.Hour, "[daily]")

		for _, payload := range awkward {
			b.schedule(saga.Timer{Name: payload, After: -1, Event: outbox.Event{Payload: []byte(payload)}})
			b.Advance(0)
			got := b.Take()[0]
			equal(t, "payload", string(got.Value), payload)
			equal(t, "trace", got.Headers["traceparent"], sagaTrace)
		}
	})
}

func TestSagaTimersFireOnceWithManyInstances(t *testing.T) {
	b := parallelBank(t, "a")
	timers := make([]saga.Timer, 2000)
	for i := range timers {
		timers[i] = saga.Timer{Name: fmt.Sprint(i), After: -time.Second}
	}
	b.schedule(timers...)
	for range 3 {
		b.runInstance()
	}
	outcomes := map[string]int{}
	for i := 0; i < len(timers); i += 7 {
		if b.unschedule(timers[i].Name) {
			outcomes[timers[i].Name]++
		}
	}
	eventually(t, "all timers have fired", func() bool { return b.query("SELECT count(*)::text FROM saga_timers") == "0" })
	for _, r := range b.Take() {
		outcomes[string(r.Key)]++
	}
	for _, timer := range timers {
		equal(t, "events and cancellations of timer "+timer.Name, outcomes[timer.Name], 1)
	}
}

func TestSagaFailuresStarveNoTimer(t *testing.T) {
	b := parallelBank(t, "a+ b+")
	b.start("1", "")
	b.hop(3)
	b.exec("ALTER TABLE outbox ADD CONSTRAINT broken CHECK (aggregateid NOT LIKE 'bad%')")
	for i := range 110 { // more than a batch
		b.schedule(saga.Timer{Name: fmt.Sprint("bad", i), After: -time.Hour})
	}
	b.schedule(saga.Timer{Name: "good", After: -time.Second})
	b.exec("UPDATE saga_barriers SET due_at = due_at - interval '2 days'; UPDATE saga_instances SET version = 2, due_at = now()")
	b.fail = func(call string) error {
		if call == "release a" {
			panic("a bug")
		}
		return nil
	}
	err := b.engine.Tick(t.Context())
	for _, want := range []string{`"broken"`, "panic: a bug", "version 2"} {
		says(t, err, want)
	}
	equal(t, "events of the good timer", b.query("SELECT count(*)::text FROM outbox WHERE type = 'Due'"), "1")
	equal(t, "calls", b.calls("1"), "do a, do b, release b")
	equal(t, "failing", b.metrics()["timers_failing"], 112)

	b.failIn("", nil)
	b.exec("ALTER TABLE outbox DROP CONSTRAINT broken; UPDATE saga_instances SET version = 1")
	b.Advance(time.Minute)
	b.Settle(nil)
	equal(t, "events", b.query("SELECT count(*)::text FROM outbox WHERE type = 'Due'"), "111")
	b.want("1", saga.Compensated, "do a, do b, release b, release a, compensated")
	equal(t, "failing", b.metrics()["timers_failing"], 0)
}

// statementCounter is a pgx.QueryTracer and a pgx.BatchTracer.
type statementCounter struct{ statements int }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.statements++
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (*statementCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (c *statementCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {
	c.statements++
}

func (*statementCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestSagaEngineAsksEachTableOnceWhileIdle(t *testing.T) {
	b := parallelBank(t, "a")
	var counter statementCounter
	traced := b.pool.Config()
	traced.ConnConfig.Tracer = &counter
	pool, err := pgxpool.NewWithConfig(t.Context(), traced)
	must(t, err)
	defer pool.Close()
	b.cfg.DB = pool
	engine, err := saga.NewEngine(b.cfg)
	must(t, err)
	must(t, engine.Tick(t.Context()))
	counter.statements = 0
	must(t, engine.Tick(t.Context()))
	equal(t, "statements, with BEGIN, limits and COMMIT", counter.statements, 3*4)
}
