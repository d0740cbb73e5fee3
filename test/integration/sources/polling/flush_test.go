package polling

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Nothing else flushes the WAL between the event and the crash: the WAL writer sleeps, and neither the lease nor the progress is due.
func TestACrashTakesBackNoPublishedRow(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]string{"with LSNs": "", "without": "REVOKE EXECUTE ON FUNCTION pg_current_wal_flush_lsn FROM PUBLIC"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"wal_writer_delay": "10s"}})
			w := toFile(site.On(t, pg))
			w.Exec("CREATE ROLE poller LOGIN;" + prepare)
			w.poll, w.dsn, w.sink = "interval: 20ms, lease: 5m", w.DSNOf("poller"), "sink: {file: "+w.Dir+"/events}\ncheckpoint: {interval: 1m}"
			w.configure(bySnapshot.keys).Do(0, "init --admin-dsn "+w.DSN)
			p := w.run()
			for n := range 3 {
				w.Exec("SET synchronous_commit = off;" + insert(n))
				w.awaitCount(n + 1)
			}
			p.Kill()
			w.Check(pg.Kill())
			w.Check(pg.Start(t.Context()))
			if got := w.Query("SELECT count(*) FROM outbox"); got != "3" {
				t.Errorf("the table has %s of the 3 rows that were published", got)
			}
		})
	}
}

// The function that tells the end of the WAL fails once. Without it, each batch costs a commit.
func TestOnlyARefusalEndsTheQuestionForLSNs(t *testing.T) {
	t.Parallel()
	for condition, asksAgain := range map[string]string{"query_canceled": "true", "out_of_memory": "true", "feature_not_supported": "false"} {
		t.Run(condition, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t))
			w.configure(bySnapshot.keys).Do(0, "init")
			w.Exec(`CREATE SEQUENCE calls;
				ALTER FUNCTION pg_current_wal_insert_lsn RENAME TO original_insert_lsn;
				CREATE FUNCTION pg_catalog.pg_current_wal_insert_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN
					IF nextval('public.calls') = 1 THEN RAISE ` + condition + `; END IF;
					RETURN original_insert_lsn();
				END $$`)
			p := w.run()
			for n := range 3 {
				w.Exec(insert(n))
				w.awaitCount(n + 1)
			}
			p.Stop()
			if got := w.Query("SELECT last_value > 1 FROM calls WHERE is_called"); got != asksAgain {
				t.Errorf("asked again: got %s, want %s", got, asksAgain)
			}
		})
	}
}
