//go:build faults

package faults

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

const isAPooler = "is a connection pooler, such as PgBouncer"

// throughPgBouncer gives the address of a PgBouncer to each command, and looks at what the pool's next clients get.
func throughPgBouncer(f *faultRun) {
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{})
	for _, settings := range [][]string{
		{"pool_mode = transaction"},
		{"pool_mode = transaction", "server_round_robin = 1"},
		{"pool_mode = statement"},
	} {
		f.Run(strings.Join(settings, ", "), func(t *testing.T) { sharedSessionsAreRefused(newPooled(t, pg, settings...)) })
	}
	for _, settings := range [][]string{
		{"pool_mode = session"},
		{"pool_mode = session", "ignore_startup_parameters = replication"},
	} {
		f.Run(strings.Join(settings, ", "), func(t *testing.T) { ownSessionsWork(newPooled(t, pg, settings...)) })
	}
	f.Run("restart", func(t *testing.T) { restartEndsNoInstance(t, pg) })
}

// pooled is a world whose database has timeouts for its application, and a pool of two sessions.
type pooled struct {
	*world.World
	through string // the DSN of the pool
}

func newPooled(t *testing.T, pg *servers.PG, settings ...string) pooled {
	t.Helper()
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	w.Exec("ALTER DATABASE " + w.Prefix + " SET statement_timeout = '30s'")
	pooler, err := servers.PgBouncer(context.Background(), pg, append([]string{"default_pool_size = 2"}, settings...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := pooler.Close(); err != nil {
			t.Error(err)
		}
	})
	p := pooled{w, strings.Replace(w.DSN(), fmt.Sprint("127.0.0.1:", pg.Port()), pooler.Addr(), 1)}
	p.mustBeUntouched("the start")
	return p
}

// mustBeUntouched looks at both sessions of the pool, which a lock keeps busy until there are two.
func (p pooled) mustBeUntouched(after string) {
	p.T.Helper()
	world.Await(p.T, "no advisory lock after "+after, func() error {
		if n := p.Query("SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory'"); n != "0" {
			return fmt.Errorf("there are %s", n)
		}
		return nil
	})
	p.Exec("SELECT pg_advisory_lock(1)")
	found := make(chan string, 2)
	for range cap(found) {
		go func() {
			var settings string
			conn, err := pgx.Connect(p.T.Context(), p.through)
			if err == nil {
				err = conn.QueryRow(p.T.Context(), `SELECT concat_ws(' ', current_setting('statement_timeout'), string_agg(name, ' ')) FROM pg_advisory_xact_lock(1)
					LEFT JOIN pg_settings ON source = 'session' AND name NOT IN ('application_name', 'client_encoding')`, pgx.QueryExecModeSimpleProtocol).Scan(&settings)
				_ = conn.Close(p.T.Context())
			}
			found <- fmt.Sprint(settings, " ", err)
		}()
	}
	world.Await(p.T, "two clients of the pool", func() error {
		if n := p.Query("SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"); n != "2" {
			return fmt.Errorf("there are %s", n)
		}
		return nil
	})
	p.Exec("SELECT pg_advisory_unlock(1)")
	for range cap(found) {
		if got, want := <-found, "30s <nil>"; got != want {
			p.T.Errorf("after %s a client of the pool has timeout, changed settings and error %q, want %q", after, got, want)
		}
	}
}

func sharedSessionsAreRefused(p pooled) {
	t, direct := p.T, p.ConfigFile("")
	text, err := os.ReadFile(direct)
	if err != nil {
		t.Fatal(err)
	}
	file := world.WriteFile(t, strings.Replace(string(text), p.DSN(), p.through, 1))
	refuses := func(args ...string) {
		t.Helper()
		if stdout, stderr := world.Walferry(t, args...).Exit(1); !strings.Contains(stdout+stderr, isAPooler) {
			t.Errorf("walferry %s does not name the pooler", args[0])
		}
		p.mustBeUntouched(args[0])
	}
	refuses("doctor", "--config", file)
	refuses("init", "--config", file)
	refuses("init", "--config", direct, "--admin-dsn", p.through)
	if n := p.Query("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()"); n != "0" {
		t.Errorf("init has left %s slots", n)
	}
	world.Walferry(t, "init", "--config", direct).Exit(0)
	for _, command := range [][]string{{"run"}, {"recover"}, {"reconcile", "--repair"}, {"prune", "--keep", "1h"}, {"drop", "--yes"}} {
		refuses(append(command, "--config", file)...)
	}

	world.StateInPostgres(t)(p.Cfg)
	p.Cfg.State.DSN = config.Secret(p.through)
	world.MustSay(t, p.Commands().SetupError(), bridge.Fatal, "state.dsn", isAPooler)
	p.mustBeUntouched("init with state.dsn")
}

// ownSessionsWork uses a pool that keeps a session for each client, and cleans it afterwards, for all but the stream.
func ownSessionsWork(p pooled) {
	world.Walferry(p.T, "init", "--config", p.ConfigFile(""), "--admin-dsn", p.through).Exit(0)
	p.mustBeUntouched("init")
	want := p.Order("k", "1")
	p.DrainAll()
	p.MustPublish("order", want)

	p.Postgres().DropOwnSlot()
	p.Cfg.Databases[0].DSN = config.Secret(p.through)
	_, err := p.Commands().TryInit(true)
	slots := p.Query("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()")
	switch {
	case err == nil: // PgBouncer passes replication connections on since 1.23. A bridge needs a larger pool: see restartEndsNoInstance
	case slots != "0" || !strings.Contains(err.Error(), "pooler"):
		p.T.Errorf("init has left %s slots, and said %v; want none, and the pooler named", slots, err)
	}
}
