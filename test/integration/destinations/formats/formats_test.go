package formats

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/world"
)

// formatted is an outbox table: the SQL type of its payload, and its options.
type formatted struct{ payload, options string }

// formatWorld creates tables, each with a topic of its name. registry has the keys of kafka.schema_registry.
func formatWorld(t *testing.T, registry string, tables map[string]formatted) *world.World {
	t.Helper()
	w, outbox := world.Bare(t, world.Newest(t), "", nil), ""
	w.Exec("CREATE DOMAIN document AS jsonb")
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		w.Exec(fmt.Sprintf(`CREATE TABLE %s (id serial, aggregateid text DEFAULT 'k', type text DEFAULT 'Paid', version int,
			meta json DEFAULT '{"tenant": "acme"}', payload %s)`, name, tables[name].payload))
		outbox += fmt.Sprintf("{table: %s, topic: %s.%[1]s, columns: {aggregatetype: '', version: version, headers: meta}, %[3]s}, ", name, w.Prefix, tables[name].options)
	}
	cfg := world.ParseConfig(t, fmt.Sprintf("databases: [{name: x, dsn: host=localhost, slot: x, publication: x, outbox: [%s]}]\n"+
		"kafka: {brokers: ['h:1'], schema_registry: {%s}}", outbox, registry))
	w.Cfg.Databases[0].Outbox, w.Cfg.Kafka.SchemaRegistry, w.Cfg.Kafka.Topics.Partitions = cfg.Databases[0].Outbox, cfg.Kafka.SchemaRegistry, 1
	w.Setup()
	return w
}

// Rows have no commit time, and the schema has a newer version than when they were published. Only real changes are differences.
func TestReconcileOfFormats(t *testing.T) {
	world.Parallel(t)
	registry := srfake.New(srfake.WithAuth("Bearer " + world.SecretPassword))
	defer registry.Close()
	registry.SeedSchema("s", 1, 1, sr.Schema{Type: sr.TypeProtobuf, Schema: "message Paid {}"})
	registry.SeedSchema("s", 2, 2, sr.Schema{Type: sr.TypeProtobuf, Schema: "message Placed {} message Paid {}"})
	tables := map[string]formatted{
		"a": {"bytea", "format: cloudevents_binary, schema: {type: protobuf, subject: s, version: 1, message: Paid}"},
		"b": {"document", "format: cloudevents_structured"},
		"c": {"text", "format: envelope, on_poison_kind: {too_large: claim_check}"},
	}
	w := formatWorld(t, fmt.Sprintf("url: %q, token_file: %q", registry.URL(), certs.SecretFile(t, world.SecretPassword)), tables)
	each := func(sql string) {
		for name := range tables {
			w.Exec(fmt.Sprintf(sql, name))
		}
	}
	expect := func(repair bool, want string) {
		t.Helper()
		_, report := w.Commands().Reconcile(repair)
		got := map[string]int{}
		for _, line := range report {
			got[line.Kind+" "+line.ID]++
		}
		if fmt.Sprint(got) != want {
			t.Errorf("reconcile reports %v, want %s", got, want)
		}
	}
	each("INSERT INTO %s (payload) VALUES ('1'), ('2'), ('3'), (NULL)")
	w.Exec("INSERT INTO c (id, payload) VALUES (0, repeat('x', 2000000))")
	w.DrainAll()
	var values string
	for _, r := range w.Records() {
		values += string(r.Value)
	}
	for _, want := range []string{"\x00\x00\x00\x00\x01\x002", `"source":"/shop/public/b"`, `"data":2}`, `"data":"2"}`, `"data":{"schema":"public"`} {
		if !strings.Contains(values, want) {
			t.Errorf("no record has %q: %q", want, values)
		}
	}
	w.Cfg.Databases[0].Outbox[0].Schema.Version = 2
	w.Postgres().ConfirmAll()
	each("INSERT INTO %s (payload) VALUES ('5')")
	expect(true, "map[missing 5:3]")
	each(`UPDATE %s SET payload = '9' WHERE id = 1; UPDATE %[1]s SET type = 'Other' WHERE id = 2; UPDATE %[1]s SET meta = '{}' WHERE id = 3`)
	w.Exec("SELECT pg_stat_force_next_flush()") // else the rows may be new ones, with the ids of deleted rows
	expect(false, "map[different 1:3 different 2:3 different 3:3]")
}

// With on_poison: dead_letter, only an event's own fault makes a dead letter.
func TestSchemaRegistry(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) { testSchemaRegistry(t, delivery) })
	}
}

func testSchemaRegistry(t *testing.T, delivery string) {
	ca, registry := certs.NewAuthority("ca"), srfake.NewRegistry()
	var failures atomic.Int32
	url := world.ServeHTTPS(t, ca, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch _, password, _ := r.BasicAuth(); {
		case password != world.SecretPassword:
			w.WriteHeader(http.StatusUnauthorized)
		case strings.HasSuffix(r.URL.Path, "/versions/2") && failures.Add(1) <= 2: // in the middle of the transaction
			panic(http.ErrAbortHandler)
		default:
			registry.Handler().ServeHTTP(w, r)
		}
	}))
	w := formatWorld(t, fmt.Sprintf("url: %q, ca_file: %q, username: u, password_file: %q", url, ca.File(t), certs.SecretFile(t, world.SecretPassword)),
		map[string]formatted{"a": {"bytea", "schema: {type: avro}, on_poison: dead_letter"}})
	w.Cfg.Delivery, w.Cfg.Kafka.DeadLetterTopic = delivery, w.Prefix+".dead"
	w.Exec(`INSERT INTO a (version, payload) VALUES (1, '\x02'), (2, '\x04'), (3, '\x06'), (1, '\x08')`)
	diagnose := func(w *world.World, want string) {
		t.Helper()
		if _, all := w.Commands().Doctor(0); !strings.Contains(all, want) {
			t.Errorf("doctor does not say %q:\n%s", want, all)
		}
	}
	if delivery == world.AtLeastOnce {
		stranger := w.In(t)
		stranger.Cfg.Kafka.SchemaRegistry = config.SchemaRegistry{URL: url, CAFile: ca.File(t), Username: "u", Password: world.WrongPassword}
		stranger.Refused("401", "check the credentials")
		stranger.Cfg.Kafka.SchemaRegistry.CAFile = ""
		diagnose(stranger, world.CheckCertificate)
		w.Refused(w.Prefix+".a-value", "register the schema")
		diagnose(w, "error schemas: the schema registry has no subject")
	}
	registry.SeedSchema(w.Prefix+".a-value", 1, 11, sr.Schema{Schema: `"int"`})
	registry.SeedSchema(w.Prefix+".a-value", 2, 12, sr.Schema{Schema: `"long"`})
	w.DrainAll()
	values, dead := "", 0
	for _, r := range w.Records() {
		if r.Topic == w.Cfg.Kafka.DeadLetterTopic {
			dead++
		} else {
			values += fmt.Sprintf("%x ", r.Value)
		}
	}
	if want := "000000000b02 000000000c04 000000000b08 "; values != want || dead != 1 || failures.Load() != 3 {
		t.Errorf("%q and %d dead letters after %d attempts, want %q and 1 after 3", values, dead, failures.Load(), want)
	}
	diagnose(w, "ok schemas")
}
