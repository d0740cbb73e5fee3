package setup

import (
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheFirstRunOfTheProductionGuideIsBrief(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Password: "secret"})
	s := site.On(t, pg)
	dsn, err := url.Parse(s.DSN)
	s.Check(err)
	dsn.User = url.User("walferry")
	r := &reader{T: t, dir: t.TempDir(), env: []string{"PATH=" + pathWithWalferry(t), "PASSWORD=a/b@c%d"}}

	section := r.section(r.read(manual+"guides/production.md"), "3. Write the configuration")
	addresses := "--dsn '" + dsn.String() + "' --brokers " + strings.Join(site.Kafka(t), ",")
	command := regexp.MustCompile(`--dsn .*`).ReplaceAllLiteralString(r.blocks(section, "sh", 1)[0], addresses)
	configNew := site.Launch(t, r.shell(command), io.Discard)
	configNew.Exit(0, "next: `walferry init`")
	if notes := strings.Count(configNew.Output(), "note "); notes != 1 {
		t.Errorf("got %d notes, want one:\n%s", notes, configNew.Output())
	}

	path := filepath.Join(r.dir, "walferry.yaml")
	key := regexp.MustCompile("Add `(password: .*?)`").FindStringSubmatch(section)[1]
	file := strings.Replace(r.read(path), "    slot:", "    "+key+"\n    slot:", 1)
	file += "checkpoint: {topic: " + s.Name + "-state}\n"
	r.check(os.WriteFile(path, []byte(file), 0o600))
	r.env = append(r.env, "WALFERRY_ADMIN_DSN="+s.DSN)
	initialize := site.Launch(t, r.shell("walferry init"), io.Discard)
	initialize.Exit(0, "created role", "created table", "next: ")
	if said := initialize.Output(); strings.Contains(said, "logical messages") || strings.Contains(said, "note:") {
		t.Errorf("init says more than its results:\n%s", said)
	}
}

func TestDoctorHasOneErrorWhileDebeziumRuns(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	for _, sql := range []string{
		"CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb)",
		"CREATE PUBLICATION dbz_publication FOR TABLE outboxevent",
		"SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')",
	} {
		_, err := r.db.Exec(t.Context(), sql)
		r.check(err)
	}
	connector, err := pgconn.Connect(t.Context(), r.db.Config().ConnString()+"&replication=database")
	r.check(err)
	defer connector.Close(t.Context())
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'dbz_publication'"}}
	r.check(pglogrepl.StartReplication(t.Context(), connector, "debezium", 0, options))
	r.check(os.WriteFile(filepath.Join(r.dir, "walferry.yaml"), []byte(`
databases:
  - {name: shop, dsn: '${DSN}', slot: debezium, publication: dbz_publication, outbox: [{table: public.outboxevent, external: true}]}
kafka: {brokers: '${KAFKA}', compression: none}`), 0o600))

	section := r.section(r.read(manual+"guides/debezium.md"), "The switch")
	doctor := site.Launch(t, r.shell(r.blocks(section, "sh", 1)[0]), io.Discard)
	doctor.Exit(1)
	problems := regexp.MustCompile(`(?m)^  (error|warning) .*`).FindAllString(doctor.Output(), -1)
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	if got, want := words(strings.Join(problems, "\n")), words(r.blocks(section, "text", 1)[0]); got != want {
		t.Errorf("got the problems\n%s\nwant only\n%s", got, want)
	}
}
