package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

// roleWorld is a bare world whose configuration has a role of its own, which is dropped at the end.
func roleWorld(t *testing.T, admin string) (w *world, role string) {
	t.Helper()
	w = bareWorld(t, admin, "", nil)
	role = w.prefix + "_role"
	w.as(role)
	t.Cleanup(func() { w.dropRole(role) })
	return w, role
}

// With an administrator's DSN nothing but the configuration needs to exist, and walferry's role gets no right on any table.
func TestInitWithAnAdministrator(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w, role := roleWorld(t, admin)
		path, dsn := w.configFile(""), writeFile(t, admin)
		stdout, _ := walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).exit(0)
		for _, line := range []string{`created role "` + role + `"`, `gave role "` + role + `" the right to replicate`, `created table "public"."outbox"`, "created slot " + w.prefix} {
			if !strings.Contains(stdout, "shop: "+line+"\n") {
				t.Errorf("init does not say %q:\n%s", line, stdout)
			}
		}
		if w.query("SELECT has_table_privilege($1, 'outbox', 'SELECT, INSERT, UPDATE, DELETE')::text", role) != "false" {
			t.Error("the role may use the table")
		}
		want := w.order("k", "1")
		if version := w.query("SELECT substr(id::text, 15, 1) FROM outbox WHERE abs(extract(epoch FROM now()) - ('x' || translate(left(id::text, 13), '-', ''))::bit(48)::bigint / 1000) < 60"); version != "7" {
			t.Errorf("the default of id is a UUID of version %s, want 7", version)
		}
		walferry(t, "run", "--until-lsn", w.walEnd(), "--config", path).exit(0)
		w.mustPublish("order", want)
		stdout, _ = walferry(t, "init", "--config", path, "--admin-dsn-file", dsn).exit(0)
		if strings.Contains(stdout, "created") || strings.Contains(stdout, "gave") {
			t.Errorf("the second init says %s", stdout)
		}
	})
}

// A slot without a checkpoint is what an init that failed leaves. The administrator looks at it before walferry's role has connected.
func TestInitWithAnAdministratorFindsASlot(t *testing.T) {
	w, _ := roleWorld(t, newest(t))
	w.exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload json); CREATE PUBLICATION walferry FOR TABLE outbox")
	w.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.prefix)
	path := w.configFile("")
	walferry(t, "init", "--config", path, "--admin-dsn-file", writeFile(t, w.admin)).exit(0)
	walferry(t, "run", "--until-lsn", w.walEnd(), "--config", path).exit(0)
}

func TestInitCreatesARoleWithItsPassword(t *testing.T) {
	pg, secure := securePostgres(t)
	secure.exec("DROP ROLE known")
	w := bareWorld(t, pg.DSN("postgres"), "", nil)
	w.cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://known:%s@127.0.0.1:%d/%s", secretPassword, pg.Port(), w.prefix))
	walferry(t, "init", "--config", w.configFile(""), "--admin-dsn-file", writeFile(t, pg.DSN("postgres"))).exit(0)
	want := w.order("k", "1")
	w.drainAll()
	w.mustPublish("order", want)
}

// Each refusal names the statement that grants the missing right. One after another, they make a role without any right into one that can
// do everything.
func TestInitNamesMissingRights(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w, role := roleWorld(t, admin)
		_, err := w.tryInit(false)
		mustSay(t, asError(t, err), "fatal", "If there is no role \""+role+"\" yet, add --admin-dsn")
		w.exec("CREATE ROLE " + role + " LOGIN")
		w.exec("REVOKE CREATE ON SCHEMA public FROM PUBLIC") // as it is since Postgres 15
		var granted []string
		for {
			_, err := w.tryInit(false)
			if err == nil {
				break
			}
			grant, _, _ := strings.Cut(asError(t, err).Hint, ";")
			if slices.Contains(granted, grant) {
				t.Fatalf("%s did not help: %v", grant, err)
			}
			granted = append(granted, grant)
			w.exec(grant)
		}
		want := []string{
			`GRANT USAGE, CREATE ON SCHEMA "public" TO "` + role + `"`,
			`GRANT CREATE ON DATABASE "` + w.prefix + `" TO "` + role + `"`,
			`ALTER ROLE "` + role + `" LOGIN REPLICATION`,
		}
		if !slices.Equal(granted, want) {
			t.Errorf("init asks for\n%s\nwant\n%s", strings.Join(granted, "\n"), strings.Join(want, "\n"))
		}
	})
}

func TestInitCannotPublishTheTableOfAnother(t *testing.T) {
	w, role := roleWorld(t, newest(t))
	w.exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	w.exec(outboxTable)
	_, err := w.tryInit(false)
	mustSay(t, asError(t, err), "fatal", `create publication "walferry"`, `only the owner of "public"."outbox" can publish it`, "walferry init --print", "--admin-dsn")
}

// Nobody can decide after the slot exists whether older rows are published. So init wants to know it before.
func TestInitAsksAboutOlderRows(t *testing.T) {
	for name, publishes := range map[string]int{"--backfill": 1, "--no-backfill": 0} {
		t.Run(name, func(t *testing.T) {
			w := bareWorld(t, newest(t), "", nil)
			w.exec(outboxTable)
			w.order("k", "1")
			path := w.configFile("")
			_, stderr := walferry(t, "init", "--config", path).exit(64)
			for _, part := range []string{`"public"."outbox" has rows`, "--backfill", "--no-backfill"} {
				if !strings.Contains(stderr, part) {
					t.Errorf("init does not say %q: %s", part, stderr)
				}
			}
			if made := w.query("SELECT (SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1) || ''", w.prefix); made != "0" {
				t.Errorf("%s things were created before the answer", made)
			}
			walferry(t, "init", name, "--config", path).exit(0)
			walferry(t, "init", "--config", path).exit(0) // there is nothing to decide any more
			if got := len(w.published("order")); got != publishes {
				t.Errorf("%d rows were published, want %d", got, publishes)
			}
		})
	}
	t.Run("unreadable", func(t *testing.T) {
		w, role := roleWorld(t, newest(t))
		w.exec("CREATE ROLE " + role + " LOGIN REPLICATION")
		w.exec(outboxTable)
		w.exec("CREATE PUBLICATION walferry FOR TABLE outbox")
		path := w.configFile("")
		w.order("k", "1")
		_, stderr := walferry(t, "init", "--config", path).exit(64)
		if !strings.Contains(stderr, `"public"."outbox" may have rows, which role "`+role+`" cannot read`) {
			t.Errorf("init says %s", stderr)
		}
		w.exec("DELETE FROM outbox")
		w.exec("VACUUM outbox")
		walferry(t, "init", "--config", path).exit(0)
	})
}
