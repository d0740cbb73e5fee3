package services

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// showLimits has both limits in minutes, so that the time which a test takes does not matter.
const showLimits = `SELECT round(extract(epoch FROM current_setting('lock_timeout')::interval) / 60) || ' ' ||
	round(extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) / 60)`

// A caller runs a query in a transaction of the inbox, for a new event.
type caller func(ctx context.Context, query string) (result string, err error)

func pgxCaller(run func(ctx context.Context, id string, fn func(pgx.Tx) error) error) caller {
	return func(ctx context.Context, query string) (result string, err error) {
		err = run(ctx, outbox.NewID().String(), func(tx pgx.Tx) error { return tx.QueryRow(ctx, query).Scan(&result) })
		return result, err
	}
}

func sqlCaller(t *testing.T, driver, dsn string) caller {
	pool, err := sql.Open(driver, dsn)
	must(t, err)
	t.Cleanup(func() { pool.Close() })
	pool.SetMaxOpenConns(1)
	return func(ctx context.Context, query string) (result string, err error) {
		_, err = box.HandleSQL(ctx, pool, "billing", outbox.NewID().String(), func(tx *sql.Tx) error {
			return tx.QueryRowContext(ctx, query).Scan(&result)
		})
		return result, err
	}
}

func inPipeline(ctx context.Context, db inbox.Beginner, fn func(pgx.Tx) error) error {
	nothing := func(*pgx.Batch) error { return nil }
	return inbox.Pipeline(ctx, db, nothing, func(tx pgx.Tx, _ *pgx.Batch) error { return fn(tx) })
}

// callers returns each way into a transaction of the inbox. Each keeps to one connection.
func callers(t *testing.T, dsn, mode string) map[string]caller {
	pgxDSN := withParameter(t, dsn, "default_query_exec_mode", mode)
	pool := onePool(t, pgxDSN)
	return map[string]caller{
		"Handle": pgxCaller(func(ctx context.Context, id string, fn func(pgx.Tx) error) error {
			_, err := box.Handle(ctx, pool, "billing", id, fn)
			return err
		}),
		"HandleBatch": pgxCaller(func(ctx context.Context, id string, fn func(pgx.Tx) error) error {
			_, err := box.HandleBatch(ctx, pool, "billing", []string{id}, func(tx pgx.Tx, _ []int) error { return fn(tx) })
			return err
		}),
		"Pipeline": pgxCaller(func(ctx context.Context, _ string, fn func(pgx.Tx) error) error {
			return inPipeline(ctx, pool, fn)
		}),
		"Pipeline with a wrapper": pgxCaller(func(ctx context.Context, _ string, fn func(pgx.Tx) error) error {
			return inPipeline(ctx, serializablePool{pool}, fn)
		}),
		"HandleSQL with pgx":    sqlCaller(t, "pgx", pgxDSN),
		"HandleSQL with lib/pq": sqlCaller(t, "postgres", dsn),
	}
}

// within calls with a deadline, or without one if timeout is 0.
func (c caller) within(t *testing.T, timeout time.Duration, query string) string {
	t.Helper()
	ctx := t.Context()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	result, err := c(ctx, query)
	must(t, err)
	return result
}

func checkLimits(t *testing.T, dsn, mode string) {
	for name, call := range callers(t, dsn, mode) {
		name = mode + ", " + name
		equal(t, name+", an hour", call.within(t, time.Hour, showLimits), "60 60")
		equal(t, name+", no deadline after that", call.within(t, 0, showLimits), "0 0")
		equal(t, name+", 24 days", call.within(t, 24*day, showLimits), "34560 34560")
		equal(t, name+", more than Postgres accepts", call.within(t, 25*day, showLimits), "0 0")
	}
}

func TestADeadlineLimitsTheTransaction(t *testing.T) {
	t.Parallel()
	onPostgres(t, func(t *testing.T, db *database) {
		newInbox(t, db)
		for _, mode := range execModes {
			t.Run(mode, func(t *testing.T) { checkLimits(t, db.dsn, mode) })
		}
		db.exec("ALTER TABLE inbox ALTER id TYPE uuid USING id::uuid")
		for _, mode := range execModes {
			equal(t, "with IDs of the type uuid", callers(t, db.dsn, mode)["Handle"].within(t, time.Hour, showLimits), "60 60")
		}
	})
}

func TestLowerLimitsStay(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	for _, c := range []struct{ lock, idle, want string }{
		{"5min", "1d", "5 60"},
		{"2h", "420001ms", "60 7"},
		{"121s", "0", "2 60"},
	} {
		db.exec(fmt.Sprintf(`ALTER ROLE CURRENT_USER IN DATABASE %[1]s SET lock_timeout = '%[2]s';
			ALTER ROLE CURRENT_USER IN DATABASE %[1]s SET idle_in_transaction_session_timeout = '%[3]s'`, db.name, c.lock, c.idle))
		for name, call := range callers(t, db.dsn, "cache_statement") {
			equal(t, name, call.within(t, time.Hour, showLimits), c.want)
		}
	}
}

func TestLimitsCostNoRoundTripAndNoStatement(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	wire, dsn := distant(t, db.dsn)
	const countPrepared = "SELECT count(*)::text FROM pg_prepared_statements"
	for name, call := range callers(t, dsn, "cache_statement") {
		roundTrips := func(timeout time.Duration) (n int) {
			call.within(t, timeout, countPrepared)
			for _, request := range wire.During(func() { call.within(t, timeout, countPrepared) }).Requests {
				n += count(request.Text != pingOfPgx) // its driver for database/sql pings after a pause
			}
			return n
		}
		equal(t, name+", more round trips", roundTrips(time.Hour)-roundTrips(0), count(name == "Pipeline with a wrapper"))
		if name == "Handle" {
			equal(t, "round trips for the ID with BEGIN, the query and COMMIT", roundTrips(time.Hour), 3)
		}
		prepared := call.within(t, 2*time.Hour, countPrepared)
		equal(t, name+", prepared statements", call.within(t, 3*time.Hour, countPrepared), prepared)
	}
}

const pingOfPgx = "Q\x00\x00\x00\x0c-- ping\x00"

func TestSeenSetsNoLimits(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	seen := pgxCaller(func(ctx context.Context, id string, fn func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := box.Seen(ctx, tx, "billing", id)
			must(t, err)
			return fn(tx)
		})
	})
	equal(t, "limits", seen.within(t, time.Hour, showLimits), "0 0")
}

func TestTransactWithADeadlineMayChooseItsIsolation(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t, newest, "").newPool()
	serializable := pgxCaller(func(ctx context.Context, _ string, fn func(pgx.Tx) error) error {
		return inbox.Transact(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"); err != nil {
				return err
			}
			return fn(tx)
		})
	})
	equal(t, "isolation", serializable.within(t, time.Hour, "SHOW transaction_isolation"), "serializable")
}

// The limits are above the whole timeout, because that begins again when the handler is called.
func TestLimitsFollowConfigTimeout(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	for timeout, want := range map[time.Duration]string{0: "0 0", 20 * time.Second: "21s 22s"} {
		s := newStream(t, 1)
		s.events(0, 1)
		note := func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `INSERT INTO effects
				VALUES ($1, current_setting('lock_timeout') || ' ' || current_setting('idle_in_transaction_session_timeout'))`, s.name)
			return err
		}
		cfg := s.config(consume.Config{Timeout: timeout, CommitInterval: 50 * time.Millisecond})
		single := s.run(consume.New(cfg, consume.WithInbox(box.For(pool, s.name),
			func(ctx context.Context, tx pgx.Tx, _ *kgo.Record) error { return note(ctx, tx) }), s.brokers))
		s.drain(s.name)
		single.stop(t)
		s.events(1, 2)
		batch := s.run(consume.NewBatch(cfg, consume.WithInboxBatch(box.ForBatch(pool, s.name),
			func(ctx context.Context, tx pgx.Tx, _ []*kgo.Record) error { return note(ctx, tx) }), s.brokers))
		s.drain(s.name)
		batch.stop(t)
		equal(t, "limits", db.query("SELECT string_agg(id, ', ') FROM effects WHERE consumer = $1", s.name), want+", "+want)
	}
}

func TestSagaGoesOnAfterAFrozenParticipant(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, newest, "")
	checkFrozenParticipant(db, db.dsn)
}

// checkFrozenParticipant stops a participant in Do, where it has locked its barrier. Another one gets the same command.
func checkFrozenParticipant(db *database, dsn string) {
	t := db.t
	frozen, successor := newPooledBank(db, dsn, nil), newPooledBank(db, dsn, nil)
	successor.start("1", "")
	command := successor.Take()
	attempt := func(b pooledBank) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		return subscribetest.Deliver(ctx, b.handle, command...)
	}
	hasFrozen := false
	frozen.fail = func(string) error {
		hasFrozen = true
		eventually(t, "the successor has handled the command", func() bool { return attempt(successor) == nil })
		return nil
	}
	eventually(t, "a participant has frozen", func() bool {
		equal(t, "its transaction has failed", attempt(frozen) != nil, true)
		return hasFrozen
	})
	successor.finish(1)
	successor.want("1", saga.Completed, "do a, do b, do c")
}
