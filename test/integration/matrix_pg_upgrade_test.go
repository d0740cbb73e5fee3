//go:build faults

package integration

import (
	"context"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// upgradePostgres follows docs/moving.md with pg_upgrade, which copies slots from Postgres 17 on.
func upgradePostgres(f *faultRun) {
	for version, slots := range map[string]string{"15": "0", "17": "1"} {
		f.Run(version, func(t *testing.T) {
			checksums := []string{"--data-checksums"} // both clusters need the same
			old := ownPostgres(t, version, servers.PostgresOptions{Complete: true, InitArgs: checksums})
			w := newWorld(t, old.DSN("postgres"), retainsAnHour)
			file := w.configFile(freeAddr(t))
			running := walferry(t, "run", "--config", file)
			running.awaitStreaming()
			want := w.orders(50)

			walferry(t, "run", "--config", file, "--until-lsn", w.query("select pg_current_wal_insert_lsn()::text")).exit(0)
			w.mustPublish("order", want)
			w.exec(w.recipe("moving.md", "SELECT pg_drop_replication_slot("))
			if err := old.Stop("fast"); err != nil {
				t.Fatal(err)
			}
			running.terminate()
			upgraded, err := old.Upgrade(context.Background(), "18", servers.PostgresOptions{InitArgs: checksums})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = upgraded.Close() })
			w.admin = upgraded.DSN("postgres")
			w.cfg.Databases[0].DSN = config.Secret(w.dsn())
			w.reconnect()
			if got := w.query("SELECT count(*)::text FROM pg_replication_slots"); got != slots {
				t.Errorf("pg_upgrade has copied %s slots, want %s", got, slots)
			}

			file = w.configFile("")
			walferry(t, "run", "--config", file).exit(67)
			walferry(t, "init", "--config", file, "--backfill", "--accept-gap").exit(0)
			want = concat(want, w.order("k", `"upgraded"`))
			w.drainAll()
			w.mustPublish("order", want)
			w.doctorSays("ok retention slot", "ok checkpoint")
			f.events += len(want)
		})
	}
}
