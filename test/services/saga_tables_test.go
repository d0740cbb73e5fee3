package services

import (
	"fmt"
	"net/url"
	"testing"

	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

func TestSagaCheck(t *testing.T) {
	t.Parallel()
	onPostgres(t, func(t *testing.T, db *database) {
		b := newBank(db, "a")
		db.exec(`CREATE ROLE ` + db.name + `; GRANT USAGE ON SCHEMA "it's 100%" TO ` + db.name)
		db.dsn = withParameter(t, db.dsn, "role", db.name)
		b.cfg.DB = db.newPool()
		engine, err := saga.NewEngine(b.cfg)
		must(t, err)
		for damage, want := range map[string]string{
			"DROP TABLE saga_horizons":                                     "Engine.Schema",
			"ALTER TABLE saga_timers DROP period":                          "Engine.Schema",
			"ALTER TABLE saga_barriers DROP CONSTRAINT saga_barriers_pkey": "Engine.Schema",
			"ALTER TABLE saga_barriers SET UNLOGGED":                       "SET LOGGED",
			"REVOKE UPDATE ON saga_instances FROM " + db.name:              "the role needs",
			"REVOKE DELETE ON saga_timers FROM " + db.name:                 "the role needs",
		} {
			db.exec("DROP TABLE IF EXISTS saga_instances, saga_barriers, saga_horizons, saga_timers;" + saga.Schema(b.cfg.Schema))
			db.exec(`GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "it's 100%" TO ` + db.name)
			must(t, engine.Check(t.Context()))
			db.exec(damage)
			says(t, engine.Check(t.Context()), want)
		}
	})
}

func withParameter(t *testing.T, dsn, name, value string) string {
	return changed(t, dsn, func(u *url.URL) {
		query := u.Query()
		query.Set(name, value)
		u.RawQuery = query.Encode()
	})
}

// These modes of pgx are usual behind PgBouncer.
func TestSagaWithoutPreparedStatements(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"exec", "simple_protocol"} {
		db := newDatabase(t, oldest, "")
		db.dsn = withParameter(t, db.dsn, "default_query_exec_mode", mode)
		b := newBank(db, "a+ b")
		must(t, b.engine.Check(t.Context()))
		b.start("1", "b")
		b.schedule(saga.Timer{Name: "t", Every: day})
		b.hop(1)
		page, err := b.engine.List(t.Context(), saga.Filter{})
		must(t, err)
		equal(t, "listed", len(page.Sagas), 1)
		equal(t, "running", b.metrics()["open move running"], 1)
		b.Advance(holdTime)
		b.Settle(sagatest.Plan{0: sagatest.Repeat})
		b.want("1", saga.Compensated, "do a, release a, compensated")
		b.maintain(0)
	}
}

func (b *bank) maintain(want int64) {
	b.t.Helper()
	removed, err := b.engine.Maintain(b.t.Context())
	must(b.t, err)
	equal(b.t, "removed rows", removed, want)
}

// startLongAgo starts a saga whose messages say that it is 100 days old.
func (b *bank) startLongAgo(id string) {
	b.start(id, "")
	b.Take()
	b.exec("UPDATE saga_instances SET started_at = started_at - interval '100 days' WHERE id = $1", id)
	must(b.t, b.engine.Retry(b.t.Context(), "move", id, "with the new time"))
}

func TestSagaMaintain(t *testing.T) {
	b := parallelBank(t, "a b+")
	b.startLongAgo("finished")
	command := b.Take()
	must(t, b.Deliver(command...))
	b.Settle(nil)
	const calls = "do a, do b, confirm b, completed"
	b.startLongAgo("open")
	b.hop(3)
	b.maintain(0)

	b.exec(`UPDATE saga_instances SET finished_at = finished_at - interval '31 days'; UPDATE saga_barriers SET updated_at = now() - interval '31 days';
		INSERT INTO saga_instances (saga, id, state, data, progress, started_at, finished_at)
		SELECT saga, n, state, data, progress, started_at, finished_at FROM saga_instances, generate_series(1, 1500) n WHERE id = 'finished'`)
	b.maintain(1501)
	must(t, b.Deliver(command...))
	b.wantDeadLetter(b.Take()...) // the reply finds no saga

	// A new saga with the ID must neither count the old effect as its own, nor undo it.
	b.start("finished", "")
	b.wantDeadLetter(b.Take()...)
	must(t, b.engine.Cancel(t.Context(), "move", "finished", "a mistake"))
	b.wantDeadLetter(b.Take()...)
	b.hop(1)
	b.wantStuck("finished", "another saga has used the same ID", calls)

	b.exec("UPDATE saga_barriers SET updated_at = now() - interval '91 days'; DELETE FROM saga_instances WHERE id = 'finished'")
	b.maintain(3) // the hold stays
	b.wantDeadLetter(command...)
	equal(t, "calls after a replay without a barrier", b.calls("finished"), calls)
	must(t, b.engine.Cancel(t.Context(), "move", "open", "too old"))
	b.start("young", "")
	b.Settle(nil)
	b.want("young", saga.Completed, calls)
	b.wantStuck("open", "older than Config.KeepBarriers", "do a, do b, release b")
}

func TestSagaReplayWhileItsBarrierIsDeleted(t *testing.T) {
	for _, isolation := range []string{"read committed", "repeatable read", "serializable"} {
		t.Run(isolation, func(t *testing.T) {
			t.Parallel()
			db := newDatabase(t, oldest, "")
			db.exec(fmt.Sprintf("ALTER DATABASE %s SET default_transaction_isolation = '%s'", db.name, isolation))
			b := newBank(db, "a")
			b.startLongAgo("1")
			command := b.Take()
			must(t, b.Deliver(command...))
			b.exec(`UPDATE saga_barriers SET updated_at = started_at; SELECT pg_advisory_lock(1);
				CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
				CREATE TRIGGER wait AFTER DELETE ON saga_barriers FOR EACH ROW EXECUTE FUNCTION wait()`)
			awaitBlocked := func(n string) {
				eventually(t, n+" transactions wait", func() bool {
					return b.query("SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") == n
				})
			}
			maintained, replayed := make(chan error, 1), make(chan error, 1)
			go func() {
				_, err := b.engine.Maintain(t.Context())
				maintained <- err
			}()
			awaitBlocked("1")
			go func() { replayed <- b.Deliver(command...) }()
			awaitBlocked("2")
			b.exec("SELECT pg_advisory_unlock(1)")
			must(t, <-maintained)
			says(t, <-replayed, "older than Config.KeepBarriers")
			equal(t, "calls", b.calls("1"), "do a")
		})
	}
}
