package setup

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestConfigNewLeavesTheApplicationsTable(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		command := "config new -c - --sink file --dsn " + a.DSN + " " + source
		want := a.Do(0, "config new -c - --sink file --dsn "+a.DSNOf("nobody")+" "+source) // it cannot see the table
		want = regexp.MustCompile(` +# time_column: .*\n`).ReplaceAllString(strings.Replace(want, a.DSNOf("nobody"), a.DSN, 1), "")
		a.Exec(ownTable + "ALTER TABLE outbox ADD seq bigserial UNIQUE, ADD xid xid8 NOT NULL DEFAULT pg_current_xact_id()")
		external := regexp.MustCompile(` +external: true #.*\n`)
		if got := a.Do(0, command, "--table public.outbox"); external.ReplaceAllString(got, "") != want {
			a.T.Errorf("got %s, want only external added to %s", got, want)
		}
		a.configNew(a.DSN, source)
		if said := a.Do(0, "init"); strings.Contains(said, "may have dropped") {
			a.T.Errorf("the table has lost no column, but init says %s", said)
		}
		a.publishes("a1")
		a.Do(0, "drop --tables --yes")
		a.Write("a2")
		a.AwaitQuery("2", "SELECT count(*) FROM outbox")
	})
}

func TestConfigNewRecognizesTheTableOfInit(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"14", "18"} {
		pg, err := site.SharedPostgres(version)
		if err != nil {
			t.Fatal(err)
		}
		for name, c := range map[string]struct {
			first, second string // the flags of both files
			change        string
			stays         bool
		}{
			"WAL":             {},
			"other source":    {first: "--source poll"},
			"marks":           {first: "--source poll --progress status", second: "--source poll --progress status"},
			"no order column": {change: "DROP walferry_order"},
			"another default": {change: "ALTER id SET DEFAULT gen_random_uuid()", stays: true},
			"another type":    {change: "ALTER payload TYPE jsonb", stays: true},
			"another column":  {change: "ADD status text", stays: true},
			"fewer columns":   {change: "DROP type", stays: true},
		} {
			t.Run(version+"/"+name, func(t *testing.T) {
				a := newApplication(site.On(t, pg))
				a.configNew(a.DSN, c.first)
				a.Do(0, "init")
				a.Do(0, "drop --yes")
				if c.change != "" {
					a.Exec("ALTER TABLE outbox " + c.change)
				}
				a.configNew(a.DSN, c.second)
				a.Do(0, "drop --tables --yes")
				if stays := a.Query("SELECT to_regclass('outbox')") != ""; stays != c.stays {
					t.Errorf("the table stays: got %t, want %t", stays, c.stays)
				}
			})
		}
	}
}

// Two services share a Kafka, and their connectors take the database from a variable.
func TestImportedDeploymentsHaveTheirNamesAndLeaveTheirTables(t *testing.T) {
	t.Parallel()
	services := []*site.Site{site.New(t), site.New(t)}
	for _, s := range services {
		s.Exec(ownTable + "CREATE PUBLICATION dbz_publication FOR TABLE outbox")
		s.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name)
		s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, 'a', 'placed', '1')", s.Name)
		dsn, err := url.Parse(s.DSN)
		s.Check(err)
		connector := world.WriteFile(t, fmt.Sprintf(`{"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
			"database.hostname": %q, "database.port": %q, "database.user": %q, "database.dbname": "${env:DB_NAME}", "slot.name": %q,
			"key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.storage.StringConverter",
			"topic.prefix": "shop", "table.include.list": "public.outbox", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}`,
			dsn.Hostname(), dsn.Port(), dsn.User.Username(), s.Name))
		s.Env = []string{"DB_NAME=" + s.Name}
		command := "config from-debezium " + connector + " --brokers " + strings.Join(site.Kafka(t), ",")
		s.Do(0, command+" -c -", "name: outbox", "external: true", "needs a unique name", "--name")
		s.Do(0, command+" --name "+s.Name)
		s.Do(0, "run --adopt-slot --until-lsn "+s.Query("SELECT pg_current_wal_lsn()"))
	}
	for _, s := range services {
		s.Do(0, "drop --tables --yes")
		s.AwaitQuery("1", "SELECT count(*) FROM outbox")
	}
}
