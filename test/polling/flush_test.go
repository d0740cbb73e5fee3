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
