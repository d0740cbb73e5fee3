//go:build pooler

package polling

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestThroughPgBouncer(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
		pooler, err := servers.PgBouncer(t.Context(), pg, "pool_mode = transaction", "default_pool_size = 2", "server_round_robin = 1", "server_login_retry = 1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = pooler.Close() })
		w := toFile(site.On(t, pg))
		w.dsn, w.poll = "postgres://postgres@"+pooler.Addr()+"/"+w.Name+"?sslmode=disable", w.poll+", notify: events"
		p := w.setUp("on_poison: dead_letter, " + way.keys).run()
		p.AwaitOutput("poll.notify has no effect")
		load := w.Load(site.InsertOutbox, 200)
		w.awaitCount(100)
		w.Check(pg.Kill())
		w.Check(pg.Start(t.Context()))
		w.awaitCount(len(w.Broker.Messages()) + 100)
		load.Prove(w.Payloads)

		w.Exec(strings.Replace(insert(0), "'0'", "to_json(repeat('x', 2000000))", 1))
		w.AwaitQuery("1", "SELECT count(*) FROM walferry_state.dead_letters")
		w.Do(1, "doctor", "connection pooler")
		w.Do(0, "status")
		w.Do(0, "dlq retry --discard "+rowName.FindString(w.Do(0, "dlq list")), "1 discarded")
		p.Stop()

		service, err := pgx.Connect(t.Context(), w.dsn+"&default_query_exec_mode=simple_protocol")
		w.Check(err)
		defer service.Close(t.Context())
		for range 4 {
			var left string
			w.Check(service.QueryRow(t.Context(), `SELECT concat((SELECT string_agg(name, ' ') FROM pg_settings WHERE source = 'session' AND name !~* 'application_name|encoding|conforming|^transaction_'),
				(SELECT min(name) FROM pg_prepared_statements),
				(SELECT string_agg(c, ' ') FROM pg_listening_channels() c), (SELECT min(mode) FROM pg_locks WHERE locktype = 'advisory'))`).Scan(&left))
			if left != "" {
				t.Errorf("walferry has left in a session: %s", left)
			}
		}
		w.Do(0, "drop --yes --tables")
	})
}

func TestTimeoutsOfASharedSessionStayThroughPgBouncer(t *testing.T) {
	t.Parallel()
	server := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"idle_session_timeout": "1h"}})
	s := site.On(t, server)
	pooler, err := servers.PgBouncer(t.Context(), server, "pool_mode = transaction", "default_pool_size = 1")
	s.Check(err)
	defer pooler.Close()
	for dsn, want := range map[string]string{s.DSN: "0", "postgres://postgres@" + pooler.Addr() + "/" + s.Name: "1h"} {
		cfg, err := pgx.ParseConfig(dsn)
		s.Check(err)
		conn, err := pg.To(cfg).Connect(t.Context(), pg.Pooled)
		s.Check(err)
		var got string
		s.Check(conn.QueryRow(t.Context(), "SHOW idle_session_timeout").Scan(&got))
		s.Check(conn.Close(t.Context()))
		if got != want {
			t.Errorf("%s: got %s, want %s", dsn, got, want)
		}
	}
}
