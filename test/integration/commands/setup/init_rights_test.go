package setup

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// roleWorld is a bare world whose configuration has a role of its own, which is dropped at the end.
func roleWorld(t *testing.T, admin string) (w *world.World, role string) {
	t.Helper()
	w = world.Bare(t, admin, "", nil)
	role = w.Prefix + "_role"
	w.As(role)
	t.Cleanup(func() { w.Postgres().DropRole(role) })
	return w, role
}

// With an administrator's DSN nothing but the configuration needs to exist, and walferry's role may only read the tables.
func TestInitWithAnAdministrator(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w, role := roleWorld(t, admin)
		path, dsn := w.ConfigFile(""), world.WriteFile(t, admin)
		stdout, text := world.Walferry(t, "init", "--json", "--config", path, "--admin-dsn-file", dsn).Exit(0)
		if strings.Count(text, "granted permissions") != 1 || strings.Contains(stdout, "granted permissions") {
			t.Errorf("want one line for all permissions, and only in the text:\n%s%s", text, stdout)
		}
		if want := `created role "` + role + `" with LOGIN, REPLICATION`; !strings.Contains(text, want) {
			t.Errorf("init does not say %q:\n%s", want, text)
		}
		for _, line := range []string{`created role "` + role + `"`, `gave role "` + role + `" the permission to replicate`, `created table "public"."outbox"`, "created slot " + w.Prefix} {
			if !strings.Contains(stdout, strconv.Quote(line)) {
				t.Errorf("init does not say %q:\n%s", line, stdout)
			}
		}
		if w.Query("SELECT (has_table_privilege($1, 'outbox', 'SELECT') AND NOT has_table_privilege($1, 'outbox', 'INSERT, UPDATE, DELETE'))::text", role) != "true" {
			t.Error("want SELECT as the role's only right on the table")
		}
		want := w.Order("k", "1")
		if version := w.Query("SELECT substr(id::text, 15, 1) FROM outbox WHERE abs(extract(epoch FROM now()) - ('x' || translate(left(id::text, 13), '-', ''))::bit(48)::bigint / 1000) < 60"); version != "7" {
			t.Errorf("the default of id is a UUID of version %s, want 7", version)
		}
		world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(0)
		w.MustPublish("order", want)
		stdout, _ = world.Walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).Exit(0)
		if strings.Contains(stdout, "created") || strings.Contains(stdout, "granted") {
			t.Errorf("the second init says %s", stdout)
		}
	})
}

// A slot without a checkpoint is what an init that failed leaves. The administrator looks at it before walferry's role has connected.
func TestInitWithAnAdministratorFindsASlot(t *testing.T) {
	world.Parallel(t)
	w, _ := roleWorld(t, world.Newest(t))
	w.Exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload json); CREATE PUBLICATION walferry FOR TABLE outbox")
	w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix)
	path := w.ConfigFile("")
	world.Walferry(t, "init", "--config", path, "--admin-dsn-file", world.WriteFile(t, w.Admin)).Exit(0)
	world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(0)
}

func TestInitCreatesARoleWithItsPassword(t *testing.T) {
	world.Parallel(t)
	pg, secure := world.SecurePostgres(t)
	secure.Exec("DROP ROLE known")
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	w.Cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://known:%s@127.0.0.1:%d/%s", world.SecretPassword, pg.Port(), w.Prefix))
	world.Walferry(t, "init", "--config", w.ConfigFile(""), "--admin-dsn-file", world.WriteFile(t, pg.DSN("postgres"))).Exit(0)
	want := w.Order("k", "1")
	w.DrainAll()
	w.MustPublish("order", want)
}

// Each refusal names the statement that grants the missing right. One after another, they make a role without any right into one that can
// do everything.
func TestInitNamesMissingRights(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w, role := roleWorld(t, admin)
		_, err := w.Commands().TryInit(false)
		world.MustSay(t, world.AsError(t, err), "fatal", "If there is no role \""+role+"\" yet, add --admin-dsn")
		w.Exec("CREATE ROLE " + role + " LOGIN")
		w.Exec("REVOKE CREATE ON SCHEMA public FROM PUBLIC") // as it is since Postgres 15
		var granted []string
		for {
			_, err := w.Commands().TryInit(false)
			if err == nil {
				break
			}
			grant, _, _ := strings.Cut(world.AsError(t, err).Hint, ";")
			if slices.Contains(granted, grant) {
				t.Fatalf("%s did not help: %v", grant, err)
			}
			granted = append(granted, grant)
			w.Exec(grant)
		}
		want := []string{
			`GRANT USAGE, CREATE ON SCHEMA "public" TO "` + role + `"`,
			`GRANT CREATE ON DATABASE "` + w.Prefix + `" TO "` + role + `"`,
			`ALTER ROLE "` + role + `" LOGIN REPLICATION`,
		}
		if !slices.Equal(granted, want) {
			t.Errorf("init asks for\n%s\nwant\n%s", strings.Join(granted, "\n"), strings.Join(want, "\n"))
		}
	})
}

func TestInitCannotPublishTheTableOfAnother(t *testing.T) {
	world.Parallel(t)
	w, role := roleWorld(t, world.Newest(t))
	w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	w.Exec(world.OutboxTable)
	_, err := w.Commands().TryInit(false)
	world.MustSay(t, world.AsError(t, err), "fatal", `create publication "walferry"`, `only the owner of "public"."outbox" can publish it`, "walferry init --print", "--admin-dsn")
}

// Nobody can decide after the slot exists whether older rows are published. So init wants to know it before.
func TestInitAsksAboutOlderRows(t *testing.T) {
	world.Parallel(t)
	for name, publishes := range map[string]int{"--backfill": 1, "--no-backfill": 0} {
		t.Run(name, func(t *testing.T) {
			w := world.Bare(t, world.Newest(t), "", nil)
			w.Exec(world.OutboxTable)
			w.Order("k", "1")
			path := w.ConfigFile("")
			_, stderr := world.Walferry(t, "init", "--config", path).Exit(64)
			for _, part := range []string{`"public"."outbox" has rows`, "--backfill", "--no-backfill"} {
				if !strings.Contains(stderr, part) {
					t.Errorf("init does not say %q: %s", part, stderr)
				}
			}
			if made := w.Query("SELECT (SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1) || ''", w.Prefix); made != "0" {
				t.Errorf("%s things were created before the answer", made)
			}
			world.Walferry(t, "init", name, "--config", path).Exit(0)
			world.Walferry(t, "init", "--config", path).Exit(0) // there is nothing to decide any more
			if got := len(w.Published("order")); got != publishes {
				t.Errorf("%d rows were published, want %d", got, publishes)
			}
		})
	}
	t.Run("unreadable", func(t *testing.T) {
		w, role := roleWorld(t, world.Newest(t))
		w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
		w.Exec(world.OutboxTable)
		w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox")
		path := w.ConfigFile("")
		w.Order("k", "1")
		_, stderr := world.Walferry(t, "init", "--config", path).Exit(64)
		if !strings.Contains(stderr, `"public"."outbox" may have rows, which role "`+role+`" cannot read`) {
			t.Errorf("init says %s", stderr)
		}
		w.Exec("DELETE FROM outbox")
		w.Exec("VACUUM outbox")
		world.Walferry(t, "init", "--config", path).Exit(0)
	})
}
