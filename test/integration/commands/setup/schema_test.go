package setup

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// application is a deployment whose file is from `walferry config new`, and whose events go to a file.
type application struct{ *site.Deployment }

func newApplication(s *site.Site) application {
	return application{&site.Deployment{Site: s, Broker: brokers.File(s)}}
}

// withBothSources runs a test with the flag that chooses each source.
func withBothSources(t *testing.T, test func(a application, source string)) {
	t.Parallel()
	for _, source := range []string{"wal", "poll"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			test(newApplication(site.New(t)), "--source "+source)
		})
	}
}

// configNew runs `walferry config new`, and changes only the sink and the admin port of its file. It returns what the command has printed.
func (a application) configNew(dsn, flags string) string {
	a.T.Helper()
	p := a.Start(strings.Fields("config new -c - --topic " + a.Name + ".{aggregatetype} --dsn " + dsn + " " + flags)...)
	p.Exit(0)
	text, _, _ := strings.Cut(p.Stdout(), "\nkafka:")
	keys := a.Broker.Keys()
	a.Configure(text + "\nsink: {" + keys.Sink + "}\n" + keys.Top)
	return p.Output()
}

// ownedByOrdinaryRole gives the database to a new role without attributes, and returns its name.
func (a application) ownedByOrdinaryRole() string {
	role := a.Name + "_app"
	a.Exec("CREATE ROLE " + role + " LOGIN; ALTER DATABASE " + a.Name + " OWNER TO " + role)
	return role
}

// publishes writes an event, and expects it after the earlier ones.
func (a application) publishes(texts ...string) {
	a.T.Helper()
	a.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'a', 'placed', $1)", `"`+texts[len(texts)-1]+`"`)
	bridge := a.Run()
	a.Expect(strings.Join(texts, " "))
	bridge.Stop()
}

// advised returns the statements in an output that begin with these words.
func advised(t *testing.T, words, output string) string {
	t.Helper()
	statements := regexp.MustCompile(words+`[^;]*;`).FindAllString(output, -1)
	if statements == nil {
		t.Fatalf("got no %s in:\n%s", words, output)
	}
	return strings.Join(statements, "\n")
}

const (
	ownTable = `CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb,
		created_at timestamptz NOT NULL DEFAULT now(), sent_at timestamptz);`
	ageIndex     = "CREATE INDEX ON outbox (created_at);"
	migrateFirst = "run the application's migration"
	// createdSQL lists all that a migration tool or walferry has created in a database.
	createdSQL = `SELECT string_agg(name, ' ' ORDER BY name) FROM (SELECT relname::text FROM pg_class WHERE oid >= 16384
		UNION ALL SELECT nspname FROM pg_namespace WHERE oid >= 16384 AND nspname <> 'public' UNION ALL SELECT pubname FROM pg_publication) AS created(name)`
	indexesSQL = "SELECT count(*) FROM pg_indexes WHERE tablename = 'outbox'"
)

func TestInitWaitsForTheApplicationsMigration(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		a.Exec(ownTable)
		a.configNew(a.DSN, source+" --table outbox")
		a.Exec("DROP TABLE outbox")
		a.Do(1, "init", migrateFirst)
		if created := a.Query(createdSQL); created != "" {
			a.T.Errorf("before the migration, init has created %s", created)
		}
		a.Do(1, "doctor", migrateFirst)

		a.Exec(ownTable)
		a.Do(0, "init")
		a.publishes("a1")
		a.Do(0, "drop --yes --tables", `table "public"."outbox" stays`)
		a.Exec("DELETE FROM outbox")

		a.Do(0, "init")
		a.Exec("DROP TABLE outbox")
		a.Do(1, "run", migrateFirst)
	})
}

func TestIndexesOfAnExternalTableAreOnlyPrinted(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		a.Exec(ownTable + ageIndex)
		a.configNew(a.DSN, source+" --table outbox")
		a.Exec("DROP TABLE outbox;" + ownTable)
		script := a.Do(0, "init --print")
		a.Exec(script)
		said := a.Do(0, "init")
		if got := a.Query(indexesSQL); got != "1" {
			a.T.Fatalf("the table has %s indexes, want only its primary key", got)
		}
		for _, output := range []string{said, script} {
			a.Exec(strings.ReplaceAll(advised(a.T, "CREATE INDEX", output), "CONCURRENTLY", ""))
			if again := a.Do(0, "init"); strings.Contains(again, "CREATE INDEX") {
				a.T.Errorf("with the indexes of\n%s\ninit says %s", output, again)
			}
			a.Exec(a.Query(`SELECT 'DROP INDEX ' || string_agg(indexname, ', ') FROM pg_indexes WHERE tablename = 'outbox' AND indexname <> 'outbox_pkey'`))
		}
	})
}

// The SQL is printed for a database and a role that this server does not have.
func TestPrintedSQLRunsAsAMigrationElsewhere(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		asOwner := "SET ROLE " + a.ownedByOrdinaryRole() + ";\n"
		own := a.DSNOf(a.Name)
		a.configNew(strings.Replace(own, "/"+a.Name+"?", "/"+a.Name+"_production?", 1), source)
		script := a.Do(0, "init --print")
		a.Exec(asOwner + script)
		if readers := a.Query("SELECT string_agg(reader, ', ') FROM walferry_readers.tables"); readers != "" {
			a.T.Errorf("%s of another database is registered, and would keep all rows", readers)
		}

		a.configNew(own, source)
		a.Do(1, "init", "add --admin-dsn")
		a.Do(0, "init --admin-dsn "+a.DSN, "created role")
		a.Exec(asOwner + script)
		a.publishes("a1")
	})
}

// A team may add the SQL to its migrations after an administrator has created walferry's schemas.
func TestPrintedSQLRunsAsAMigrationAfterInit(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		asOwner := "SET ROLE " + a.ownedByOrdinaryRole() + ";\n"
		a.Exec(asOwner + ownTable)
		a.configNew(a.DSNOf(a.Name), source+" --table outbox --admin-dsn "+a.DSN)
		a.Do(0, "init --admin-dsn "+a.DSN)
		a.Exec(asOwner + a.Do(0, "init --print"))
		a.publishes("a1")
	})
}

func TestNewFilesOfTwoDatabasesShareAServer(t *testing.T) {
	t.Parallel()
	for range 2 {
		a := newApplication(site.New(t))
		a.configNew(a.DSN, "")
		a.Do(0, "init", "created slot walferry_"+a.Name+"\n")
	}
}

func TestADroppedOrderColumnIsAWarning(t *testing.T) {
	t.Parallel()
	a := newApplication(site.New(t))
	a.configNew(a.DSN, "")
	a.Do(0, "init")
	a.publishes("a1")
	a.Exec("ALTER TABLE outbox DROP COLUMN walferry_order")
	const missing = "column walferry_order, which outbox.order_column names, is missing in public.outbox"
	a.Do(0, "init", "warning: "+missing)
	const fileSQL = "SELECT pg_relation_filenode('outbox')"
	before := a.Query(fileSQL)
	a.Exec(advised(t, "ALTER TABLE", a.Do(1, "doctor", missing)))
	if a.Query(fileSQL) != before {
		t.Error("the advice has rewritten the table")
	}
	a.publishes("a1", "a2")
	if got := a.Query("SELECT string_agg(payload::text, ' ' ORDER BY walferry_order) FROM outbox"); got != `"a1" "a2"` {
		t.Errorf("the column sorts the rows as %s", got)
	}
	a.Exec(advised(t, "CREATE INDEX", a.Do(1, "doctor", "no index begins with"))) // it has gone with the column
	if said := a.Do(0, "init"); strings.Contains(said, "walferry_order") {
		t.Errorf("with the column, init says %s", said)
	}
}

func TestConfigNewFitsTheServer(t *testing.T) {
	t.Parallel()
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{
		"wal_level": "replica", "max_replication_slots": "1", "max_slot_wal_keep_size": "50GB",
	}})
	a := newApplication(site.On(t, pg))
	restartWith := func(settings ...string) {
		for _, setting := range settings {
			a.Exec("ALTER SYSTEM SET " + setting)
		}
		a.Check(pg.Restart(t.Context()))
	}
	setUp := func(flags, reason string) {
		t.Helper()
		if said := a.configNew(a.DSN, flags); !strings.Contains(said, reason) {
			t.Errorf("config new does not say %q:\n%s", reason, said)
		}
		if said := a.Do(0, "init") + a.Do(0, "doctor"); strings.Contains(said, "remove the limit") {
			t.Errorf("the new file contradicts the limit:\n%s", said)
		}
		a.Do(0, "drop --yes")
	}
	a.Exec(strings.Replace(ownTable, "id bigserial", "id uuid", 1)) // without --table, the audit would find no age
	if said := a.configNew(a.DSN, "--table outbox"); !strings.Contains(said, "wal_level is not logical") {
		t.Errorf("config new does not warn of wal_level:\n%s", said)
	}
	restartWith("wal_level = logical")
	setUp("--table outbox", "no room for a second slot")
	restartWith("max_replication_slots = 10")
	setUp("", "retain:")
	restartWith("max_slot_wal_keep_size = '1GB'")
	setUp("--table outbox", "max_slot_wal_keep_size is only 1.0 GiB")
}

// test/integration/commands/scenarios has the first steps with a regular file.
func TestConfigNewForStandardOutput(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		text, _, _ := strings.Cut(a.Do(0, "config new -c - --sink file --url - --dsn "+a.DSN+" "+source), "admin:")
		a.Configure(text)
		a.Do(0, "init")
		a.Write("the-payload")
		a.Run().AwaitOutput("the-payload")
	})
}
