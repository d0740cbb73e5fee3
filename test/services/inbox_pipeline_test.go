package services

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/internal/testkit/netfault"
)

// serializablePool is a user's wrapper. It has all methods of a pool.
type serializablePool struct{ *pgxpool.Pool }

func (p serializablePool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	options.IsoLevel = pgx.Serializable
	return p.Pool.BeginTx(ctx, options)
}

func queueing(statement string) func(*pgx.Batch) error {
	return func(batch *pgx.Batch) error {
		batch.Queue(statement)
		return nil
	}
}

// pipeline runs a statement with BEGIN, one alone whose error it ignores, and one with COMMIT unless that is empty.
func pipeline(ctx context.Context, db inbox.Beginner, first, ignored, last string) error {
	return inbox.Pipeline(ctx, db, queueing(first), func(tx pgx.Tx, batch *pgx.Batch) error {
		_, _ = tx.Exec(ctx, ignored)
		if last != "" {
			batch.Queue(last)
		}
		return nil
	})
}

const addEffect = "INSERT INTO effects VALUES ('billing', gen_random_uuid())"

func (db *database) countEffects() string { return db.query("SELECT count(*)::text FROM effects") }

func TestPipelineCommitsAllOrNothing(t *testing.T) {
	t.Parallel()
	const (
		fails         = "SELECT 1 / (random() * 0)::int"
		failsToParse  = "SELECT FROM missing"
		failsAtCommit = "INSERT INTO effects VALUES ('billing', 'twice'), ('billing', 'twice')"
	)
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	db.exec("ALTER TABLE effects ADD UNIQUE (id) DEFERRABLE INITIALLY DEFERRED")
	for _, mode := range execModes {
		pool := onePool(t, withParameter(t, db.dsn, "default_query_exec_mode", mode))
		for _, beginner := range []inbox.Beginner{pool, serializablePool{pool}} {
			db.exec("DELETE FROM effects")
			must(t, pipeline(t.Context(), beginner, addEffect, addEffect, addEffect))
			for _, s := range [][3]string{
				{fails, addEffect, addEffect},
				{failsToParse, addEffect, addEffect},
				{addEffect, fails, addEffect},
				{addEffect, fails, ""},
				{addEffect, addEffect, fails},
				{addEffect, addEffect, failsToParse},
				{addEffect, addEffect, failsAtCommit},
			} {
				err := pipeline(t.Context(), beginner, s[0], s[1], s[2])
				if err == nil || subscribe.IsUnavailable(err) {
					t.Errorf("%s, %T, %q: got %v, want an error that is no outage", mode, beginner, s, err)
				}
			}
			equal(t, "effects", db.countEffects(), "3")
		}
		equal(t, "connections", pool.Stat().NewConnsCount(), 1)
	}
}

func TestPipelineLendsItsTransaction(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	pool, ctx := newInbox(t, db), t.Context()
	run := func(db inbox.Beginner, fn func(pgx.Tx) error) error {
		return inbox.Pipeline(ctx, db, queueing(addEffect), func(tx pgx.Tx, last *pgx.Batch) error {
			last.Queue(addEffect)
			return fn(tx)
		})
	}
	wantError(t, run(pool, func(tx pgx.Tx) error { return tx.Rollback(ctx) }), pgx.ErrTxClosed)
	func() {
		defer func() { equal(t, "panic", recover(), "in a handler") }()
		_ = run(pool, func(pgx.Tx) error { panic("in a handler") })
	}()
	equal(t, "effects after a rollback and a panic", db.countEffects(), "0")

	var kept pgx.Tx
	must(t, run(pool, func(tx pgx.Tx) error {
		kept = tx
		return pgx.BeginFunc(ctx, tx, work(t, "billing", "nested"))
	}))
	wantError(t, work(t, "billing", "late")(kept), pgx.ErrTxClosed)
	equal(t, "effects", db.countEffects(), "3")
	equal(t, "connections in use", pool.Stat().AcquiredConns(), 0)

	var isolation string
	must(t, run(serializablePool{pool}, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SHOW transaction_isolation").Scan(&isolation)
	}))
	equal(t, "isolation of a wrapper", isolation, "serializable")
}

func TestPipelineStartsAgainAfterAConflict(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	db.exec("CREATE SEQUENCE attempts")
	const conflictsTwice = "DO $$ BEGIN IF nextval('attempts') % 3 <> 0 THEN RAISE deadlock_detected; END IF; END $$"
	must(t, pipeline(t.Context(), pool, conflictsTwice, addEffect, addEffect))
	must(t, pipeline(t.Context(), pool, addEffect, addEffect, conflictsTwice))
	equal(t, "effects", db.countEffects(), "4")
}

func TestPipelineJudgesOutages(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	var proxy *netfault.Proxy
	pool := onePool(t, changed(t, db.dsn, func(u *url.URL) {
		proxy = netfault.NewProxy(t, u.Host)
		u.Host = proxy.Listener.Addr().String()
	}))
	isOutage := func(meanwhile func()) bool {
		err := inbox.Pipeline(t.Context(), pool, queueing(addEffect), func(_ pgx.Tx, last *pgx.Batch) error {
			meanwhile()
			last.Queue(addEffect)
			return nil
		})
		equal(t, "failed", err != nil, true)
		return subscribe.IsUnavailable(err)
	}
	must(t, pool.Ping(t.Context()))
	proxy.Reset()
	equal(t, "the connection was broken before", isOutage(func() {}), true)
	equal(t, "only this connection breaks", isOutage(proxy.Reset), false)
	equal(t, "the server goes away", isOutage(proxy.HangUp), true)

	proxy.Heal()
	_, err := pool.Exec(t.Context(), "SET default_transaction_read_only = on")
	must(t, err)
	equal(t, "the session is read-only", isOutage(func() {}), true)
	must(t, pipeline(t.Context(), pool, addEffect, addEffect, addEffect))
	equal(t, "effects", db.countEffects(), "3")

	db.exec("SELECT pg_advisory_lock(1)")
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	err = pipeline(ctx, pool, "SELECT pg_advisory_xact_lock(1)", addEffect, addEffect)
	equal(t, "the first statement waits for a lock", subscribe.IsUnavailable(err), true)
}
