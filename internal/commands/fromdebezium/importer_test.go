package fromdebezium

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

const connector = `connector.class=io.debezium.connector.postgresql.PostgresConnector
plugin.name=pgoutput
database.hostname=db
database.password=hunter2
topic.prefix=shop
table.include.list=public.outbox
transforms=o
transforms.o.type=io.debezium.transforms.outbox.EventRouter
`

const worker = `bootstrap.servers=a:1,b:2
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
`

func TestImport(t *testing.T) {
	for more, want := range map[string]string{
		"": "brokers [a:1 b:2]",
		`table.include.list=^a\\.(out|in)box$, b.t[12]`:        "tables [a.inbox a.outbox b.t1 b.t2] differences []",
		`table.include.list=.*\\.outbox,app.*,.*events`:        "tables [*.outbox *.*events app.*] differences [table.include.list does not show where the schema ends",
		`table.include.list=.*\\.outbox`:                       "tables [*.outbox] differences []",
		"table.include.list=a.[Oo]utbox":                       "may match less",
		`table.include.list=t_..\\.outbox`:                     "do not give a valid configuration",
		"table.include.list=a.b,a.c\ntransforms.o.predicate=p": "differences [transforms.o.predicate",
		"%prod.debezium.format.key=json":                       "differences [%prod.",
		`table.include.list=t_\\d+.outbox`:                     "differences [table.include.list: t_*.outbox may match more",
		"table.include.list=\ntable.whitelist=a.b":             "tables [a.b] differences []",
		"table.include.list=${env:TABLES}":                     "write the names instead",
		`database.password=hunter2 '\\ #: "${`:                 `password hunter2 '\ #: "${;`,
		"database.password=${env:PW}":                          "password from PW;",
		"database.password=${file:/hunter2:key}":               "password from DATABASE_PASSWORD;",
		"value.converter.schemas.enable=false":                 "value.converter:json_schema",
		"value.converter=io.confluent.AvroConverter":           "the converter for the value has no equivalent",
		"transforms=o, mask":                                   "differences [transforms.mask: walferry does not run",
		"transforms=":                                          "has no io.debezium.transforms.outbox.EventRouter",
		"connector.class=MySqlConnector":                       "reads only Postgres",
		"plugin.name=":                                         "differences [plugin.name is not pgoutput",
		"time.precision.mode=connect":                          "differences [time.precision.mode",
		"time.precision.mode=adaptive":                         "differences []",
		"column.mask.hash.MD5.with.salt.hunter2=a.b.c":         "differences [column.mask.hash.MD5:",
		"some.token=hunter2\nhunter2":                          "unused [some.token]",
		"database.port=x":                                      "do not give a valid configuration",
		`a=hunter2\uZ`:                                         "neither JSON nor Java properties",
		`producer.override.security.protocol=SASL_SSL
producer.override.sasl.mechanism=PLAIN
producer.override.sasl.jaas.config=Module required \
  username="me" password="hunter2";`: "kafka true me hunter2",
	} {
		r, err := Import(Input{Connector: []byte(connector + more), Worker: []byte(worker)})
		messages, got := fmt.Sprint(err), ""
		if err == nil {
			messages, got = fmt.Sprint("differences ", r.Differences, " notes ", r.Notes, " unused ", r.Unused), describe(t, r.YAML)
		}
		if !strings.Contains(got+messages, want) || strings.Contains(messages, "hunter2") {
			t.Errorf("%s:\n got %s%s\nwant %s, and no secret in a message", more, got, messages, want)
		}
	}
}

func describe(t *testing.T, yaml string) string {
	cfg, err := config.Parse("file", []byte(yaml), func(name string) (string, bool) { return "from " + name, true })
	if err != nil {
		t.Fatal(err)
	}
	db, k := cfg.Databases[0], cfg.Kafka
	conn, err := db.ConnConfig()
	if err != nil {
		t.Fatal(err)
	}
	var tables []string
	for _, outbox := range append(db.Outbox, db.Patterns...) {
		tables = append(tables, outbox.Table)
	}
	return fmt.Sprintf("%v password %s; brokers %v kafka %t %s %s tables %v ",
		db.Sources()[0].Debezium, conn.Password, k.Brokers, k.TLS.Enabled, k.SASL.Username, k.SASL.Password.Reveal(), tables)
}

func TestImportOfJSONWithoutWorker(t *testing.T) {
	const text = `{"name": "a", "config": {"connector.class": "PostgresConnector", "database.port": 6432, "database.server.name": "old",
		"transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter", "transforms.o.table.expand.json.payload": true}}`
	r, err := Import(Input{Connector: []byte(text)})
	for _, want := range []string{"port=6432", "topic.prefix: old", "table.expand.json.payload: true", "${KAFKA_BROKERS}", "--worker"} {
		if !strings.Contains(fmt.Sprint(r), want) {
			t.Errorf("%s is missing: %v, %v", want, r, err)
		}
	}
	if _, err := Import(Input{Connector: []byte("{\n\"password\": hunter2}")}); fmt.Sprint(err) != "line 2 is not valid JSON" {
		t.Error(err)
	}
}

func TestOnlyAFallbackNameGetsANote(t *testing.T) {
	for _, c := range []struct {
		database, chosen, want string
		noted                  bool
	}{
		{"Shop", "", "shop", false},
		{"${env:DB}", "", "outbox", true},
		{"app_${env:SERVICE}", "", "app_", true},
		{"${env:DB}", "orders", "orders", false},
	} {
		r, err := Import(Input{Connector: []byte(connector + "database.dbname=" + c.database), Worker: []byte(worker), Deployment: c.chosen})
		if err != nil {
			t.Fatal(err)
		}
		noted := strings.Contains(fmt.Sprint(r.Notes), "--name")
		if !strings.Contains(r.YAML, "- name: "+c.want+"\n") || noted != c.noted {
			t.Errorf("got %s with the notes %q, want %+v", r.YAML, r.Notes, c)
		}
	}
}
