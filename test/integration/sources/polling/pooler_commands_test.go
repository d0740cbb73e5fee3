//go:build pooler

package polling

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestCommandsThroughPgBouncer(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		const sessions = 5
		pg := site.Postgres(t, servers.PostgresOptions{})
		pooler, err := servers.PgBouncer(t.Context(), pg, "pool_mode = transaction", "default_pool_size = 5", "server_round_robin = 1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = pooler.Close() })
		w := toKafka(site.On(t, pg))
		w.dsn = "postgres://postgres@" + pooler.Addr() + "/" + w.Name + "?sslmode=disable"
		commandsWork(w, way)
		w.Do(0, "config new --source poll --table outbox -c - --dsn "+w.dsn, "by: "+way.name)
		w.Do(0, "init --admin-dsn "+w.dsn, "seems to pass a pooler")
		w.Do(1, "switch-to-wal", "a slot needs a direct connection", "PgBouncer")

		service, err := pgx.Connect(t.Context(), w.dsn+"&default_query_exec_mode=simple_protocol")
		w.Check(err)
		defer service.Close(t.Context())
		for range sessions {
			var left string
			w.Check(service.QueryRow(t.Context(), `SELECT concat((SELECT min(mode) FROM pg_locks WHERE locktype = 'advisory'),
				(SELECT string_agg(name, ' ') FROM pg_settings WHERE source = 'session' AND name !~* 'application_name|encoding|conforming|^transaction_'))`).Scan(&left))
			if left != "" {
				t.Errorf("walferry has left in a session: %s", left)
			}
		}
	})
}
