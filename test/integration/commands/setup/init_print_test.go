package setup

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A migration runs what --print prints. The role that it makes is all that walferry needs, also to create the slot and the first checkpoint.
func TestPrintedSQLMakesALeastPrivilegeRole(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		role := w.Prefix + "_role"
		w.As(role)
		path := w.ConfigFile(world.FreeAddr(t))
		sql, stderr := world.Walferry(t, "init", "--print", "--config", path).Exit(0)
		if stderr != "" {
			t.Errorf("init --print warns: %s", stderr)
		}
		t.Cleanup(func() { w.Postgres().DropRole(role) })
		psql(w, "BEGIN;\n"+sql+"\nCOMMIT;\n") // as psql -1 and Flyway do
		psql(w, sql)
		if _, err := w.Postgres().Another().PgConn().Exec(t.Context(), sql).ReadAll(); err != nil { // as Alembic and Rails do
			t.Errorf("in one request: %v", err)
		}
		for _, not := range []string{"rolsuper", "rolcreaterole", "rolcreatedb", "rolbypassrls"} {
			if w.Query("SELECT "+not+"::text FROM pg_roles WHERE rolname = $1", role) != "false" {
				t.Errorf("the role has %s", not)
			}
		}
		if w.Query("SELECT (has_table_privilege($1, 'outbox', 'SELECT') AND NOT has_table_privilege($1, 'outbox', 'INSERT, UPDATE, DELETE'))::text", role) != "true" {
			t.Error("want SELECT as the role's only right on the table")
		}
		mustDo(t, w.Commands().Init(), `table "public"."outbox" exists`, `publication "walferry" exists`, "created slot "+w.Prefix, world.FirstCheckpoint)
		want := w.Order("k", "1")
		world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(0)
		w.MustPublish("order", want)
		stdout, _ := world.Walferry(t, "status", "--config", path).Exit(0)
		if !strings.Contains(stdout, w.Prefix) {
			t.Errorf("status says %q", stdout)
		}
	})
}

// The rights that are printed as comments are enough, also in another schema.
func TestPrintedRightsToRead(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", func(c *config.Config) { c.Databases[0].Outbox[0].Table = "Sales.outbox" })
	w.Exec(`CREATE SCHEMA "Sales"`)
	role := w.Prefix + "_Role"
	w.As(role)
	t.Cleanup(func() { w.Postgres().DropRole(`"` + role + `"`) })
	sql, _ := world.Walferry(t, "init", "--print", "--config", w.ConfigFile("")).Exit(0)
	if !strings.Contains(sql, `\password "`+role+`"`+"\n") {
		t.Errorf("psql would change the password of another role: %s", sql)
	}
	psql(w, sql)
	w.Exec(`SET ROLE "` + role + `"`)
	w.Exec(`SELECT FROM "Sales".outbox`)
	w.Exec("RESET ROLE")
}

// What is printed for several databases goes to psql as one file, and adds a table to what is there already.
func TestPrintedSQLOfSeveralDatabases(t *testing.T) {
	world.Parallel(t)
	admin := world.Newest(t)
	worlds := []*world.World{world.Bare(t, admin, "", nil), world.Bare(t, admin, "", nil)}
	role := worlds[0].Prefix + "_role"
	printed := func(table string) string {
		var databases strings.Builder
		for i, w := range worlds {
			fmt.Fprintf(&databases, "  - {name: db%d, dsn: 'postgres://%s@127.0.0.1/%s', slot: %s, publication: walferry, outbox: [{table: outbox}, {table: %q}]}\n",
				i, role, w.Prefix, w.Prefix, table)
		}
		sql, _ := world.Walferry(t, "init", "--print", "--config", world.WriteFile(t, "databases:\n"+databases.String()+"kafka: {brokers: ['127.0.0.1:1']}\n")).Exit(0)
		return sql
	}
	t.Cleanup(func() { worlds[0].Postgres().DropRole(role) })
	defer worlds[1].Exec("DROP OWNED BY " + role) // it has rights in both databases
	for _, table := range []string{"second", "It's $1"} {
		sql := printed(table)
		psql(worlds[0], sql)
		for _, w := range worlds {
			if got := w.Query("SELECT count(*)::text FROM pg_publication_tables WHERE tablename IN ('outbox', $1)", table); got != "2" {
				t.Errorf("%s tables of %s are published, want 2", got, w.Prefix)
			}
		}
	}
	writer := worlds[1].Postgres().Another()
	worlds[1].Postgres().On(writer, "BEGIN", "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', 'T', '1')")
	refused, ok := errors.AsType[*pgconn.PgError](tryPsql(worlds[0], printed("third")))
	if !ok || refused.Code != "55P03" {
		t.Errorf("beside a writer: %v, want a lock timeout", refused)
	}
	worlds[1].Postgres().On(writer, "COMMIT")
	psql(worlds[0], printed("third"))
}

func TestPrintedSQLWithDollarQuotesInNames(t *testing.T) {
	t.Parallel()
	const name = "a$walferry$_walferry$$"
	for source, keys := range map[string]string{"wal": "slot: dollars, publication: 'p$__walferry$'", "poll": "source: poll, poll: {notify: '" + name + "'}"} {
		t.Run(source, func(t *testing.T) {
			s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
			s.Configure(fmt.Sprintf("databases: [{name: shop, dsn: %q, %s, audit: true, outbox: [{table: %q, time_column: %[3]q}]}]\n"+
				"sink: {file: %q}\nstate: {store: postgres}\n", s.DSN, keys, name, filepath.Join(s.Dir, "events")))
			s.Exec(s.Do(0, "init --print"))
			s.Do(0, "init --json", name+`\" exists`)
		})
	}
}

// psql runs SQL as psql does with ON_ERROR_STOP, which is not among the servers' binaries.
func psql(w *world.World, sql string) {
	w.T.Helper()
	if err := tryPsql(w, sql); err != nil {
		w.T.Fatal(err)
	}
}

func tryPsql(w *world.World, sql string) error {
	conn, statement := w.Postgres().Another(), ""
	for line := range strings.Lines(sql) {
		if database, ok := strings.CutPrefix(line, `\connect `); ok {
			other := *w
			other.Prefix = strings.Trim(database, "\"\n")
			conn = other.Postgres().Another()
			continue
		}
		if !strings.HasPrefix(line, "--") {
			statement += line
		}
		body := strings.Count(statement, "$walferry$")%2 == 1 || strings.Count(statement, "$_walferry$")%2 == 1
		if body || !strings.HasSuffix(statement, ";\n") {
			continue
		}
		if _, err := conn.Exec(w.T.Context(), statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
		statement = ""
	}
	return nil
}
