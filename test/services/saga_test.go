package services

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// transfer is the data of the saga "move". Each step adds a receipt, which its other functions need.
type transfer struct {
	ID       string
	Reject   string // the step that refuses
	Receipts map[string]string
}

// bank has the coordinator and the participants of "move". Each of their functions adds a row to the table calls.
type bank struct {
	*sagatest.Network
	*database
	pool     *pgxpool.Pool
	cfg      saga.Config
	router   subscribe.Router
	log      logbook
	engine   *saga.Engine
	move     *saga.Coordinator[transfer]
	steps    []saga.Step
	barriers map[string]*saga.Barrier[transfer]
	fail     func(call string) error // runs after a function has written its row
	receipts map[string]string       // that a saga starts with. Their steps do not change the data
}

const (
	stepTimeout = time.Hour / 4
	holdTime    = 24 * time.Hour
)

// newBank takes steps such as "a= b+ c!": a leaves the data as it is, b has a hold, and c is the pivot.
func newBank(db *database, steps string) *bank {
	t := db.t
	db.exec(`CREATE TABLE IF NOT EXISTS calls (n serial, id text, call text); CREATE SCHEMA IF NOT EXISTS "it's 100%"`)
	b := &bank{Network: sagatest.New(t), database: db, pool: db.newPool(), barriers: map[string]*saga.Barrier[transfer]{}}
	b.receipts = map[string]string{}
	b.failIn("", nil)
	b.cfg = saga.Config{Log: b.log.logger(), DB: b.pool, Outbox: newWriter(t, outbox.Config{Headers: []string{"traceparent"}}), Router: &b.router, Schema: "it's 100%"}
	b.engine = b.Add(b.cfg, b.router.Handle)
	db.exec(`SET search_path = public, "it's 100%"`)
	d := saga.Definition[transfer]{Name: "move", OnEnd: func(ctx context.Context, tx pgx.Tx, s saga.Instance[transfer]) error {
		return b.note(ctx, tx, s.ID, string(s.State))
	}}
	for step := range strings.FieldsSeq(steps) {
		d.Steps = append(d.Steps, saga.Step{Name: step[:1], To: "bank", Timeout: stepTimeout, Pivot: strings.Contains(step, "!")})
		b.serve(step[:1], strings.Contains(step, "+"))
		if strings.Contains(step, "=") {
			b.receipts[step[:1]] = step[:1]
		}
	}
	b.steps = d.Steps
	var err error
	b.move, err = saga.Define(b.engine, d)
	must(t, err)
	return b
}

func parallelBank(t *testing.T, steps string) *bank {
	t.Parallel()
	return newBank(newDatabase(t, newest, ""), steps)
}

func (db *database) newPool() *pgxpool.Pool {
	pool, err := pgxpool.New(db.t.Context(), db.dsn)
	must(db.t, err)
	db.t.Cleanup(pool.Close)
	return pool
}

func (b *bank) serve(step string, hold bool) {
	later := func(name string) func(context.Context, pgx.Tx, transfer) error {
		return func(ctx context.Context, tx pgx.Tx, data transfer) error {
			return b.note(ctx, tx, saga.ID(ctx), name+" "+data.Receipts[step])
		}
	}
	p := saga.Participant[transfer]{Saga: "move", Step: step, Undo: later("undo")}
	p.Do = func(ctx context.Context, tx pgx.Tx, data *transfer) error {
		data.Receipts[step] = step
		err := b.note(ctx, tx, saga.ID(ctx), "do "+step)
		if data.Reject == step {
			_, _ = tx.Exec(ctx, "SELECT 1/0") // a rejection may follow an error of Postgres, such as a violated constraint
			return saga.Reject("no funds")
		}
		return err
	}
	if hold {
		p.Hold, p.Confirm, p.Release = holdTime, later("confirm"), later("release")
	}
	var err error
	b.barriers[step], err = saga.Serve(b.engine, p)
	must(b.t, err)
}

func (b *bank) note(ctx context.Context, tx pgx.Tx, id, call string) error {
	_, err := tx.Exec(ctx, "INSERT INTO calls (id, call) VALUES ($1, $2)", id, call)
	return errors.Join(err, b.fail(call))
}

func (b *bank) failIn(call string, err error) {
	b.fail = func(got string) error { return map[string]error{call: err}[got] }
}

const sagaTrace = "00-0000000000000000000000000000002a-0000000000000001-01"

// commit runs a transaction whose context has sagaTrace.
func (b *bank) commit(fn func(context.Context, pgx.Tx) error) error {
	ctx := outbox.WithHeaders(b.t.Context(), map[string]string{"traceparent": sagaTrace})
	return pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error { return fn(ctx, tx) })
}

func (b *bank) start(id, reject string) (started bool) {
	b.t.Helper()
	must(b.t, b.commit(func(ctx context.Context, tx pgx.Tx) (err error) {
		started, err = b.move.Start(ctx, tx, id, transfer{ID: id, Reject: reject, Receipts: b.receipts})
		return err
	}))
	return started
}

// hop delivers all messages so many times, and returns the next ones.
func (b *bank) hop(times int) []outbox.Record {
	b.t.Helper()
	for range times {
		must(b.t, b.Deliver(b.Take()...))
	}
	return b.Take()
}

func (b *bank) calls(id string) string {
	return b.query("SELECT coalesce(string_agg(call, ', ' ORDER BY n), '') FROM calls WHERE id = $1", id)
}

func (b *bank) want(id string, state saga.State, calls string) saga.Instance[transfer] {
	b.t.Helper()
	s, err := b.move.Get(b.t.Context(), id)
	if got := b.calls(id); err != nil || s.State != state || got != calls {
		b.t.Fatalf("got %s after %q, want %s after %q\nerror: %v\n%+v", s.State, got, state, calls, err, s)
	}
	return s
}

func (b *bank) wantStuck(id, problem, calls string) {
	b.t.Helper()
	if got := b.want(id, saga.Stuck, calls).Problem; !strings.Contains(got, problem) {
		b.t.Errorf("got the problem %q, want %q", got, problem)
	}
}

func (b *bank) wantDeadLetter(messages ...outbox.Record) {
	b.t.Helper()
	err := b.Deliver(messages...)
	if !subscribe.IsPermanent(err) || strings.Contains(err.Error(), "secret") {
		b.t.Fatalf("got %v, want a permanent error without data", err)
	}
}

func wantError(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSagaStartsWithItsTransaction(t *testing.T) {
	b := parallelBank(t, "a b")
	const id = `1'"\ /é😀`
	rollback := errors.New("roll back")
	wantError(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		_, err := b.move.Start(ctx, tx, id, transfer{})
		must(t, err)
		return rollback
	}), rollback)
	equal(t, "messages", len(b.Take()), 0)
	equal(t, "started", b.start(id, "\x00"), true)
	equal(t, "started twice", b.start(id, "a"), false)
	equal(t, "turns", len(b.Settle(nil)), 4)
	equal(t, "started after its end", b.start(id, ""), false)
	s := b.want(id, saga.Completed, "do a, do b, completed")
	equal(t, "data", fmt.Sprint(s.Data.Reject, s.Data.Receipts), "\x00map[a:a b:b]")
	equal(t, "time of the first entry", s.History[0].At, s.Started)
}

func TestSagaDoesNotStartWithoutItsCommand(t *testing.T) {
	b := parallelBank(t, "a b")
	must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		_, err := b.move.Start(outbox.WithHeaders(ctx, map[string]string{"traceparent": "\x00"}), tx, "1", transfer{})
		equal(t, "rejected by the outbox", err != nil, true)
		return nil // a caller that commits nevertheless
	}))
	equal(t, "started", b.start("1", ""), true)
	s := b.want("1", saga.Running, "")
	equal(t, "time limit", s.Due.Sub(s.Started), time.Hour/4)
}

func TestSagaCompensationNeverGivesUp(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "b")
	b.hop(4)
	for range 20 {
		b.Advance(day)
		equal(t, "repeated commands", len(b.Take()), 1)
	}
	b.wantStuck("1", "a: no reply to undo from bank", "do a")
	b.Settle(nil)
	equal(t, "reason", b.want("1", saga.Compensated, "do a, undo a, compensated").Reason, "b rejected: no funds")
	equal(t, "commands outside of the trace",
		b.query("SELECT count(*)::text FROM outbox WHERE aggregatetype = 'bank' AND traceparent IS DISTINCT FROM $1", sagaTrace), "0")
}

func TestSagaIsStuckIfAStepHasLostItsBarrier(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "b")
	undo := b.hop(4)
	b.exec("DELETE FROM saga_barriers")
	b.wantDeadLetter(undo...)
	b.hop(1)
	b.wantStuck("1", "its barrier is gone", "do a")
}

func TestSagaGoesOnlyForwardAfterThePivot(t *testing.T) {
	b := parallelBank(t, "a b! c")
	b.failIn("do c", saga.Reject("closed"))
	b.start("1", "")
	b.hop(2)
	wantError(t, b.engine.Cancel(t.Context(), "move", "1", "too late"), saga.ErrState)
	b.Settle(nil)
	b.wantStuck("1", "c: do rejected: closed", "do a, do b")
	b.failIn("", nil)
	must(t, b.engine.Retry(t.Context(), "move", "1", "open again"))
	b.want("1", saga.Stuck, "do a, do b")
	b.hop(2)
	b.want("1", saga.Completed, "do a, do b, do c, completed")
}

func TestSagaSurvivesADeployment(t *testing.T) {
	old := parallelBank(t, "a b c")
	old.start("forward", "")
	old.start("back", "c")
	old.hop(3)
	b := newBank(old.database, "d c a")
	b.serve("b", false)
	b.start("new", "")
	b.Settle(nil)
	b.want("forward", saga.Completed, "do a, do b, do c, completed")
	b.want("back", saga.Compensated, "do a, do b, undo b, undo a, compensated")
	b.want("new", saga.Completed, "do d, do c, do a, completed")
}

func TestSagaHoldExpires(t *testing.T) {
	b := parallelBank(t, "a+ b+")
	expire := func(id, step string) {
		b.exec("UPDATE saga_barriers SET due_at = now() WHERE id = $1 AND step = $2", id, step)
	}
	b.start("undecided", "")
	late := b.hop(2)
	expire("undecided", "a")
	b.Advance(0)
	b.Settle(nil)
	must(t, b.Deliver(late...))
	b.Settle(nil)
	equal(t, "reason", b.want("undecided", saga.Compensated, "do a, release a, compensated").Reason, "a expired")

	for _, first := range []string{"timer", "confirm"} {
		b.start(first, "")
		confirm := b.hop(6)
		wantError(t, b.engine.Cancel(t.Context(), "move", first, "too late"), saga.ErrState)
		expire(first, "b")
		if first == "timer" {
			b.Advance(0)
		}
		must(t, b.Deliver(confirm...))
		b.Settle(nil)
		b.wantStuck(first, "b: the hold has expired", "do a, do b, confirm a, release b")
		wantError(t, b.engine.Retry(t.Context(), "move", first, "in vain"), saga.ErrState)
		must(t, b.engine.Cancel(t.Context(), "move", first, "give it back"))
		b.Settle(nil)
		b.want(first, saga.Compensated, "do a, do b, confirm a, release b, undo a, compensated")
	}
}

func TestSagaUnreadableMessages(t *testing.T) {
	b := parallelBank(t, "a")
	const command, reply = 0, 1
	for i, c := range []struct {
		hops     int
		old, new string
	}{
		{command, `{`, `secret`},
		{command, `"version":1`, `"version":2`},
		{command, `"Receipts":{}`, `"Receipts":"secret"`},
		{command, `"action":"do"`, `"action":"undo"`},
		{command, `"data"`, `"other"`},
		{reply, `{`, `secret`},
		{reply, `"done"`, `"secret"`},
		{reply, `"step":"a"`, `"step":"z"`},
		{reply, `"started":"2`, `"started":"1`},
		{reply, `{"a":"a"}`, `"secret"`},
	} {
		id := fmt.Sprint(i)
		b.start(id, "")
		good := b.hop(c.hops)[0]
		bad := good
		bad.Value = []byte(strings.Replace(string(good.Value), c.old, c.new, 1))
		b.wantDeadLetter(bad)
		b.hop(1)
		b.want(id, saga.Stuck, strings.Repeat("do a", c.hops))
		must(t, b.Deliver(good))
		b.hop(1)
		b.want(id, saga.Completed, "do a, completed")
	}
}

func TestSagaFunctionsThatFail(t *testing.T) {
	b := parallelBank(t, "a b")
	for _, c := range []struct {
		call           string
		err            error
		problem, calls string
	}{
		{"undo a", errors.New("a bug"), "no reply to undo", "do a"},
		{"undo a", subscribe.Permanent(errors.New("account closed")), "account closed", "do a"},
		{"undo a", saga.Reject("no"), "only Do may return Reject", "do a"},
		{"compensated", subscribe.Permanent(errors.New("a bug")), "OnEnd: a bug", "do a, undo a"},
	} {
		b.failIn(c.call, c.err)
		b.start(c.problem, "b")
		b.Settle(nil)
		b.wantStuck(c.problem, c.problem, c.calls)
		b.failIn("", nil)
		b.Settle(nil)
		b.want(c.problem, saga.Compensated, "do a, undo a, compensated")
	}
}

func TestSagaRunsNoStepThatItCouldNotUndo(t *testing.T) {
	b := parallelBank(t, "a")
	var err error
	b.move, err = saga.Define(b.engine, saga.Definition[transfer]{Name: "other", Steps: []saga.Step{{Name: "a", To: "bank", Timeout: time.Hour}}})
	must(t, err)
	_, err = saga.Serve(b.engine, saga.Participant[transfer]{Saga: "other", Step: "a", Do: func(ctx context.Context, tx pgx.Tx, data *transfer) error {
		return b.note(ctx, tx, data.ID, "do a")
	}})
	must(t, err)
	b.start("1", "")
	b.wantDeadLetter(b.Take()...)
	b.hop(1)
	b.wantStuck("1", "set Participant.Undo", "")
	b.Settle(nil)
	b.want("1", saga.Compensated, "")
}

func TestSagaNoticesARestoredCoordinator(t *testing.T) {
	b := parallelBank(t, "a b")
	b.start("1", "")
	b.exec("CREATE TABLE backup AS TABLE saga_instances")
	reply := b.hop(3)
	b.exec("DELETE FROM saga_instances")
	err := b.Deliver(reply...)
	wantError(t, err, saga.ErrNotFound)
	equal(t, "the reply for a young saga is given up", subscribe.IsPermanent(err), false)
	b.exec("INSERT INTO saga_instances TABLE backup")
	must(t, b.Deliver(reply...))
	b.Settle(nil)
	b.wantStuck("1", "b: a reply contradicts", "do a, do b")
	must(t, b.engine.Cancel(t.Context(), "move", "1", "restored"))
	b.Settle(nil)
	b.want("1", saga.Compensated, "do a, do b, undo b, undo a, compensated")
}

func TestSagaOutageCostsNoAttempt(t *testing.T) {
	b := parallelBank(t, "a")
	b.start("1", "")
	command := b.Take()
	must(t, b.Deliver(command...))
	messages := slices.Concat(command, command, b.Take())
	messages[0].Value = []byte("unreadable") // no dead letter either, until the saga can be told
	b.pool.Close()
	for _, m := range messages {
		equal(t, "unavailable", subscribe.IsUnavailable(b.Deliver(m)), true)
	}
}

func TestSagaBarrierWithoutCoordinator(t *testing.T) {
	b := parallelBank(t, "a+")
	call := func(id string, letter rune) (r saga.Result, err error) {
		err = b.commit(func(ctx context.Context, tx pgx.Tx) (err error) {
			switch letter {
			case 'd':
				r, err = b.barriers["a"].Do(ctx, tx, id, &transfer{ID: id, Receipts: map[string]string{}})
			case 'c':
				r, err = b.barriers["a"].Confirm(ctx, tx, id)
			case 'u':
				err = b.barriers["a"].Undo(ctx, tx, id)
			}
			return err
		})
		return r, err
	}
	for letters, want := range map[string]string{
		"dd": "held: do a", "ddcc": "confirmed: do a, confirm a", "ud": "undone: ", "duuc": "undone: do a, release a", "dcuud": "undone: do a, confirm a, undo a",
	} {
		var last saga.Result
		for _, letter := range letters {
			var err error
			last, err = call(letters, letter)
			must(t, err)
		}
		equal(t, letters, string(last.Status)+": "+b.calls(letters), want)
	}
	_, err := call("c", 'c')
	says(t, err, "no hold to confirm")

	for i := range 30 {
		var racers sync.WaitGroup
		for _, letter := range "uduudd" {
			racers.Go(func() {
				_, err := call(fmt.Sprint(i), letter)
				wantError(t, err, nil)
			})
		}
		racers.Wait()
		equal(t, "calls beyond one do and its release", strings.TrimPrefix(b.calls(fmt.Sprint(i)), "do a, release a"), "")
	}
	b.Advance(holdTime)
	equal(t, "an expired hold", b.calls("dd"), "do a, release a")
	equal(t, "replies", len(b.Take()), 0)
}

// The inner participant tries to commit. The outer one turns that error into a rejection, which must roll back both.
func TestSagaBarrierInsideAnother(t *testing.T) {
	b := parallelBank(t, "a")
	barrier := func(step string, then func(context.Context, pgx.Tx) error) *saga.Barrier[transfer] {
		do := func(ctx context.Context, tx pgx.Tx, _ *transfer) error {
			must(t, b.note(ctx, tx, "1", step))
			return then(ctx, tx)
		}
		barrier, err := saga.NewBarrier(b.engine, saga.Participant[transfer]{Saga: "nested", Step: step, Do: do})
		must(t, err)
		return barrier
	}
	inner := barrier("inner", func(ctx context.Context, tx pgx.Tx) error { return tx.Commit(ctx) })
	outer := barrier("outer", func(ctx context.Context, tx pgx.Tx) error {
		_, err := inner.Do(ctx, tx, "1", &transfer{})
		says(t, err, "must not commit")
		return saga.Reject("inner")
	})
	must(t, b.commit(func(ctx context.Context, tx pgx.Tx) error {
		result, err := outer.Do(ctx, tx, "1", &transfer{})
		equal(t, "result", result, saga.Result{Status: saga.Rejected, Reason: "inner"})
		return err
	}))
	equal(t, "calls", b.calls("1"), "")
}
