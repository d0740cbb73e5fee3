package services

import (
	"context"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// distant returns a proxy for the server of a DSN, and the DSN that leads through it.
func distant(t testing.TB, dsn string) (wire *netfault.Distance, through string) {
	through = changed(t, dsn, func(u *url.URL) {
		wire = netfault.NewDistance(t, u.Host)
		u.Host = wire.Addr()
	})
	return wire, through
}

// onePool has one connection, and does not ping it. So its round trips do not depend on the time.
func onePool(t testing.TB, dsn string) *pgxpool.Pool {
	cfg, err := pgxpool.ParseConfig(dsn)
	must(t, err)
	cfg.MaxConns = 1
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	must(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// pooledBank has an engine that gets the pool itself, as in a service. The engines of sagatest get a wrapper.
type pooledBank struct {
	*bank
	handle subscribe.Handler
}

func newPooledBank(db *database, dsn string, onEnd func(context.Context, pgx.Tx, saga.Instance[transfer]) error) pooledBank {
	b := newBank(db, "a b c")
	router := new(subscribe.Router)
	b.pool = onePool(db.t, dsn)
	b.cfg.DB = b.pool
	b.cfg.Router = router
	var err error
	b.engine, err = saga.NewEngine(b.cfg)
	must(db.t, err)
	for _, step := range b.steps {
		b.serve(step.Name, false)
	}
	b.move, err = saga.Define(b.engine, saga.Definition[transfer]{Name: "move", Steps: b.steps, OnEnd: onEnd})
	must(db.t, err)
	return pooledBank{b, router.Handle}
}

// deliver gives the handlers a deadline, as Config.Timeout does.
func (b pooledBank) deliver(messages ...outbox.Record) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	return subscribetest.Deliver(ctx, b.handle, messages...)
}

// finish delivers each message so many times, until there is none.
func (b pooledBank) finish(times int) {
	b.t.Helper()
	for messages := b.Take(); len(messages) > 0; messages = b.Take() {
		for range times {
			must(b.t, b.deliver(messages...))
		}
	}
}

var execModes = []string{"cache_statement", "cache_describe", "exec", "simple_protocol"}

// The count includes the BEGIN and COMMIT of the caller of Start, and one statement of each Do.
func TestSagaRoundTrips(t *testing.T) {
	t.Parallel()
	for _, mode := range execModes {
		t.Run(mode, func(t *testing.T) {
			count := func(onEnd func(context.Context, pgx.Tx, saga.Instance[transfer]) error) int {
				db := newDatabase(t, newest, "")
				wire, dsn := distant(t, withParameter(t, db.dsn, "default_query_exec_mode", mode))
				b := newPooledBank(db, dsn, onEnd)
				b.start("prepares the statements", "")
				b.finish(1)
				traffic := wire.During(func() {
					b.start("1", "")
					b.finish(1)
				})
				b.want("1", saga.Completed, "do a, do b, do c")
				return len(traffic.Requests)
			}
			equal(t, "round trips", count(nil), 19)
			equal(t, "with OnEnd", count(func(context.Context, pgx.Tx, saga.Instance[transfer]) error { return nil }), 20)
		})
	}
}

func TestSagaOnAPool(t *testing.T) {
	t.Parallel()
	for _, mode := range execModes {
		t.Run(mode, func(t *testing.T) {
			db := newDatabase(t, oldest, "")
			checkSagas(db, withParameter(t, db.dsn, "default_query_exec_mode", mode))
		})
	}
}

// checkSagas runs sagas with duplicates, a rejection, and a reply that Postgres refuses.
func checkSagas(db *database, dsn string) {
	t := db.t
	var b pooledBank
	b = newPooledBank(db, dsn, func(ctx context.Context, tx pgx.Tx, s saga.Instance[transfer]) error {
		stored, err := b.move.GetIn(ctx, tx, s.ID)
		must(t, err)
		return b.note(ctx, tx, s.ID, string(stored.State))
	})
	b.start("rejected", "c")
	b.finish(2)
	b.want("rejected", saga.Compensated, "do a, do b, undo b, undo a, compensated")

	b.start("1", "")
	command := b.Take()
	b.exec("ALTER TABLE outbox ADD CONSTRAINT closed CHECK (false) NOT VALID")
	err := b.deliver(command...)
	equal(t, "the reply has failed", err != nil, true)
	equal(t, "outage", subscribe.IsUnavailable(err), false)
	b.want("1", saga.Running, "")
	b.exec("ALTER TABLE outbox DROP CONSTRAINT closed")
	must(t, b.deliver(command...))
	b.finish(2)
	b.want("1", saga.Completed, "do a, do b, do c, completed")
	equal(t, "connections", b.pool.Stat().NewConnsCount(), 1)
}
