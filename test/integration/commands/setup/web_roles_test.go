package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// openToSQL lists the tables and views on which a role has one of the rights.
const openToSQL = `SELECT coalesce(string_agg(oid::regclass::text, ' ' ORDER BY oid::regclass::text), '') FROM pg_class
	WHERE relkind IN ('r', 'v') AND oid >= 16384 AND has_table_privilege($1, oid, $2)`

func TestNewTablesAreClosedToTheWeb(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	site.On(t, pg).Exec("CREATE ROLE anon; CREATE ROLE anonymous; CREATE ROLE authenticated; CREATE ROLE service")
	for name, c := range map[string]struct{ source, grantees, revoked, readable string }{
		"wal":    {"slot: $NAME, publication: p", "anon, authenticated", "anon, authenticated", "walferry_readers.tables"},
		"neon":   {"slot: $NAME, publication: p", "anonymous, authenticated", "anonymous, authenticated", "walferry_readers.tables"},
		"public": {"slot: $NAME, publication: p", "PUBLIC", "PUBLIC", "walferry_readers.tables"},
		"poll":   {"source: poll", "authenticated", "authenticated", "walferry_poll.tables walferry_readers.tables"},
	} {
		for _, way := range []string{"init", "print"} {
			t.Run(name+"/"+way, func(t *testing.T) {
				s := site.On(t, pg)
				s.Exec("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO service, " + c.grantees)
				s.Configure("databases: [{name: $NAME, dsn: '$DSN', " + c.source + ", outbox: [{table: outbox, topic: t}]}]\n" +
					"sink: {file: '" + filepath.Join(s.Dir, "events") + "'}\nstate: {store: postgres}")
				expect := func(role, rights, want string) {
					t.Helper()
					if got := s.Query(openToSQL, role, rights); got != want {
						t.Errorf("%s has %s on %q, want %q", role, rights, got, want)
					}
				}
				if way == "print" {
					s.Exec(s.Do(0, "init --print"))
				} else {
					s.Do(0, "init", `revoked the default privileges of `+c.revoked+` on table "public"."outbox"`)
				}
				for _, role := range []string{"anon", "anonymous", "authenticated"} {
					expect(role, "INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER", "")
					expect(role, "SELECT", c.readable)
				}
				if got := s.Query(openToSQL, "service", "INSERT"); !strings.HasPrefix(got, "outbox ") {
					t.Errorf("service may insert only into %q", got)
				}

				s.Exec("GRANT INSERT ON outbox TO authenticated")
				s.Exec(s.Do(0, "init --print"))
				s.Do(0, "init", "is open to authenticated")
				expect("authenticated", "INSERT", "outbox")
			})
		}
	}
}

func TestTheShippedMigrationIsClosedToTheWeb(t *testing.T) {
	t.Parallel()
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	s.Exec("CREATE ROLE anon; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, PUBLIC")
	migration, err := os.ReadFile(repo.Path("deploy/postgres/outbox.sql"))
	s.Check(err)
	s.Exec(string(migration))
	if got := s.Query(openToSQL, "anon", "SELECT, INSERT"); got != "" {
		t.Errorf("anon may use %q", got)
	}
}

func TestWithoutAWebRolePublicKeepsItsRights(t *testing.T) {
	t.Parallel()
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	s.Exec("CREATE ROLE service; ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO PUBLIC")
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: t}]}]\nsink: {file: '-'}")
	s.Do(0, "init")
	if got := s.Query(openToSQL, "service", "INSERT"); !strings.HasPrefix(got, "outbox") {
		t.Errorf("service may insert only into %q", got)
	}
}

func TestInitWithoutPLpgSQL(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	site.On(t, pg).Exec("CREATE ROLE anon; CREATE ROLE app LOGIN REPLICATION")
	setUp := func(t *testing.T, source string) *site.Site {
		s := site.On(t, pg)
		s.Exec("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC; ALTER DATABASE " + s.Query("SELECT quote_ident(current_database())") + " OWNER TO app")
		s.Configure("databases: [{name: $NAME, dsn: '" + s.DSNOf("app") + "', " + source + ", outbox: [{table: outbox, topic: t}]}]\n" +
			"sink: {file: '" + filepath.Join(s.Dir, "events") + "'}")
		return s
	}
	const wal = "slot: $NAME, publication: p"
	t.Run("nothing to revoke", func(t *testing.T) {
		setUp(t, wal).Do(0, "init", "created table")
	})
	t.Run("default privileges", func(t *testing.T) {
		s := setUp(t, wal)
		s.Exec("ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON TABLES TO anon")
		s.Do(0, "init", "revoked the default privileges of anon")
		if got := s.Query(openToSQL, "anon", "SELECT, INSERT"); got != "" {
			t.Errorf("anon may use %q", got)
		}
	})
	t.Run("polling needs it", func(t *testing.T) {
		setUp(t, "source: poll").Do(1, "init", `GRANT USAGE ON LANGUAGE plpgsql TO "app"`)
	})
}
