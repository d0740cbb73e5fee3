package config

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
)

const minimum = `databases:
  - name: shop
    dsn: postgres://walferry@127.0.0.1:5432/shop
    slot: walferry
    publication: walferry
    outbox:
      - table: public.outbox
kafka:
  brokers: [127.0.0.1:9092]
admin:
  listen: 127.0.0.1:9400
`

func noEnv(string) (string, bool) { return "", false }

// hermetic keeps the connection settings of the machine out of the test.
func hermetic(t *testing.T) {
	t.Helper()
	for _, name := range []string{
		"PGHOST", "PGPORT", "PGDATABASE", "PGUSER", "PGPASSWORD", "PGPASSFILE", "PGSERVICE", "PGSERVICEFILE", "PGSSLMODE",
		"PGSSLCERT", "PGSSLKEY", "PGSSLROOTCERT", "PGCONNECT_TIMEOUT", "PGTARGETSESSIONATTRS",
		"PGOPTIONS", "PGAPPNAME", "PGTZ", "PGHOSTADDR", "PGGSSENCMODE", "PGREQUIREPEER", "PGSSLCRL", "PGSSLCRLDIR", "PGSSLMINPROTOCOLVERSION", "PGSSLMAXPROTOCOLVERSION",
	} {
		t.Setenv(name, "")
		os.Unsetenv(name)
	}
	t.Setenv("HOME", t.TempDir())
}

func parse(t *testing.T, text string) *Config {
	t.Helper()
	hermetic(t)
	config, err := Parse("walferry.yaml", []byte(text), noEnv)
	if err != nil {
		t.Fatalf("Parse: %v", err)
	}
	return config
}

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMinimumHasDefaults(t *testing.T) {
	routing := Routing{
		Columns: Columns{"id", "aggregatetype", "aggregateid", "type", "payload"},
		Topic:   "outbox.event.{aggregatetype}", ByteaKey: "hex", Tombstones: "on_null", OnPoison: "halt",
		Format: Payload, Schema: Schema{Subject: "{topic}-value"},
	}
	want := &Config{
		Databases: []Database{{
			Name: "shop", DSN: "postgres://walferry@127.0.0.1:5432/shop", Slot: "walferry", Publication: "walferry",
			Outbox: []Outbox{{Table: "public.outbox", Routing: routing}}, Messages: []Messages{{Routing: routing}},
			DrainTimeout: 10 * time.Second, ShutdownGrace: 5 * time.Second,
			Source: SourceWAL, Poll: Poll{Interval: 100 * time.Millisecond, Batch: 1000, Lease: 10 * time.Second},
			CatchUp: CatchUp{Mode: "off", Readers: 2, After: 128 << 20},
		}},
		Kafka: Kafka{
			Brokers: []string{"127.0.0.1:9092"}, ClientID: "walferry", Topics: Topics{Create: true}, Compression: "none", compressionUnset: true, Partitioner: "murmur2", Linger: 20 * time.Millisecond, RequestTimeout: 10 * time.Second,
			MaxBuffered: 8 << 20, MaxRecord: 1020 << 10, PositionHeader: "walferry-position", DeadLetterTopic: "walferry.dead-letters",
		},
		Sink:       Sink{NATS: natsDefaults, RabbitMQ: RabbitMQ{Exchange: "walferry", OnUnroutable: "wait", ConfirmTimeout: 30 * time.Second}},
		Delivery:   "at_least_once",
		Checkpoint: Checkpoint{Topic: "walferry.checkpoints", Interval: time.Second},
		Admin:      Admin{Listen: "127.0.0.1:9400"},
		Log:        Log{Level: "info", Format: "auto"},
	}
	if got := parse(t, minimum); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
}

func TestExampleShowsEveryKeyAndItsDefault(t *testing.T) {
	hermetic(t)
	path := filepath.Join("..", "..", "walferry.example.yaml")
	got, err := LoadFor(nil, path)
	if err != nil {
		t.Fatalf("Load: %v", err)
	}
	want := parse(t, minimum)
	want.Databases[0].PrefixGiven = true
	want.Kafka.compressionUnset = false
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	d := &document{nodes: map[string]node{}, failed: map[string]bool{}, env: noEnv}
	binder{d}.bind(d.parse(data), "", reflect.ValueOf(new(Config)).Elem(), "")
	for _, key := range keys("", reflect.ValueOf(new(Config)).Elem()) {
		isOwnSection := slices.Contains(sectionKeys, strings.TrimPrefix(key, "databases[0].")) // shown at the top of the file
		hasNoFixedDefault := key == "sink.nats.stream.max_bytes"                               // shown in a comment
		if _, ok := d.nodes[key]; !ok && !isShared(key) && !isOwnSection && !hasNoFixedDefault {
			t.Errorf("%s does not show %s", path, key)
		}
	}
}

// keys lists the YAML paths of every key under path; a list has one element.
func keys(path string, v reflect.Value) (all []string) {
	switch v.Kind() {
	case reflect.Slice:
		if v.Type().Elem() == reflect.TypeFor[Messages]() {
			return []string{path + ".prefix"} // the other keys are shown for the table
		}
		return keys(path+"[0]", reflect.New(v.Type().Elem()).Elem())
	case reflect.Struct, reflect.Array:
		for _, f := range fields(v) {
			all = append(all, join(path, f.key))
			all = append(all, keys(join(path, f.key), f.Value)...)
		}
	}
	return all
}

func TestLoadReadsEnvironment(t *testing.T) {
	hermetic(t)
	t.Setenv("SHOP_BROKERS", "a:1, b:2")
	path := write(t, "walferry.yaml", strings.Replace(minimum, "[127.0.0.1:9092]", "${SHOP_BROKERS}", 1))
	config, err := LoadFor(nil, path)
	if err != nil {
		t.Fatalf("Load: %v", err)
	}
	if got, want := config.Kafka.Brokers, []string{"a:1", "b:2"}; !reflect.DeepEqual(got, want) {
		t.Errorf("got brokers %q, want %q", got, want)
	}
}

func TestLoadMissingFile(t *testing.T) {
	_, err := LoadFor(nil, "/nowhere/walferry.yaml")
	if got, want := fmt.Sprint(err), "read the configuration: open /nowhere/walferry.yaml: no such file or directory"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestValues(t *testing.T) {
	hermetic(t)
	env := map[string]string{"SECRET": "a: b #'\"${NOT}\n", "FIVE": "5s", "ON": "true", "EMPTY": ""}
	lookup := func(name string) (string, bool) { value, ok := env[name]; return value, ok }
	text := `databases:
  - name: ${EMPTY}a-1_b
    dsn: "host=/run/postgresql password='$${x}'"
    slot: s_1
    publication: "größe"
    outbox: [{table: outbox, topic: events, headers: {eventType: type, tenant: No. 2}}, {table: Sales.Out, order_column: No. 1}]
    messages: {prefix: "", topic: ""}
    drain_timeout: ${FIVE}
    shutdown_grace: 0s
kafka:
  brokers: ["[::1]:9092"]
  client_id: 0x10
  topics: {create: false, partitions: 12, replication_factor: 2}
  compression: none
  linger: 1m
  max_buffered: 4KiB
  max_record: 1024
  position_header: ""
  dead_letter_topic: dead
  tls: {enabled: "${ON}", insecure_skip_verify: true, server_name: kafka}
  sasl: {mechanism: PLAIN, username: u, password: "${SECRET}$5"}
admin: {listen: ""}
log: {level: debug, format: json}
`
	config, err := Parse("f", []byte(text), lookup)
	if err != nil {
		t.Fatalf("Parse: %v", err)
	}
	db, kafka := config.Databases[0], config.Kafka
	for _, check := range []struct{ got, want any }{
		{db.Name, "a-1_b"},
		{db.DSN.Reveal(), "host=/run/postgresql password='${x}'"},
		{db.Publication, "größe"},
		{db.Outbox[0].Table, "public.outbox"},
		{db.Outbox[0].Topic, "events"},
		{db.Outbox[0].Headers, map[string]string{"eventType": "type", "tenant": "No. 2"}},
		{db.Outbox[0].Columns[decode.RolePayload], "payload"},
		{db.Outbox[1].Table, "Sales.Out"},
		{db.Outbox[1].OrderColumn, "No. 1"},
		{db.Outbox[1].Topic, "outbox.event.{aggregatetype}"},
		{db.Messages[0].Prefix, ""},
		{db.PrefixGiven, true},
		{db.DrainTimeout, 5 * time.Second},
		{db.ShutdownGrace, time.Duration(0)},
		{kafka.Brokers, []string{"[::1]:9092"}},
		{kafka.ClientID, "0x10"},
		{kafka.Topics, Topics{Partitions: 12, ReplicationFactor: 2}},
		{kafka.Compression, "none"},
		{kafka.Linger, time.Minute},
		{kafka.MaxBuffered, Size(4096)},
		{kafka.MaxRecord, Size(1024)},
		{kafka.PositionHeader, ""},
		{kafka.DeadLetterTopic, "dead"},
		{kafka.TLS, TLS{Enabled: true, InsecureSkipVerify: true, ServerName: "kafka"}},
		{kafka.SASL.Password.Reveal(), "a: b #'\"${NOT}\n$5"},
		{config.Admin.Listen, ""},
		{config.Log, Log{Level: "debug", Format: "json"}},
		{config.Warnings(), []string{"f:20:49: kafka.tls.insecure_skip_verify is true: any server can pretend to be the broker; use ca_file instead"}},
	} {
		if !reflect.DeepEqual(check.got, check.want) {
			t.Errorf("got %#v, want %#v", check.got, check.want)
		}
	}
}

func TestWarnings(t *testing.T) {
	const unsafeDSN = " may connect to another host without TLS: sslmode is disable, allow or prefer, which is the default; " +
		"use verify-full, or at least require"
	text := func(dsn, brokers, rest string) string {
		out := strings.Replace(minimum, "postgres://walferry@127.0.0.1:5432/shop", dsn, 1)
		return strings.Replace(out, "[127.0.0.1:9092]", brokers+"\n  sasl: {mechanism: PLAIN, username: u, password: p}"+rest, 1)
	}
	plain := "walferry.yaml:10:21: kafka.sasl.mechanism is PLAIN without TLS: the password travels in clear text; " +
		"enable kafka.tls or use SCRAM-SHA-512"
	for _, test := range []struct {
		name, text string
		want       []string
	}{
		{"local", text("postgres://u@localhost/d?sslmode=disable", "[localhost:9092]", ""), nil},
		{"socket", text("host=/run/postgresql", "[127.0.0.1:1]", ""), nil},
		{"prefer", text("postgres://u@db/d", "[localhost:9092]", ""), []string{"walferry.yaml:3:10: databases[0].dsn" + unsafeDSN}},
		{"allow", text("postgres://u@db/d?sslmode=allow", "[localhost:9092]", ""), []string{"walferry.yaml:3:10: databases[0].dsn" + unsafeDSN}},
		{"second host", text("host=localhost,db sslmode=disable", "[localhost:9092]", ""), []string{"walferry.yaml:3:10: databases[0].dsn" + unsafeDSN}},
		{"require", text("postgres://u@db/d?sslmode=require", "[localhost:9092]", ""), nil},
		{"plain", text("host=localhost", "[localhost:9092, kafka:9092]", ""), []string{plain}},
		{"file", strings.Replace(minimum, "kafka:\n  brokers: [127.0.0.1:9092]", "sink:\n  file: events.ndjson", 1), nil},
		{"device", strings.Replace(minimum, "kafka:\n  brokers: [127.0.0.1:9092]", "sink:\n  file: /dev/stdout", 1), []string{
			"walferry.yaml:9:9: sink.file has no checkpoints: walferry does not notice if events are skipped because the slot was recreated or moved; a crash of Postgres repeats more events",
		}},
		{"no checkpoints", minimum + "checkpoint: {topic: ''}\n", []string{
			"walferry.yaml:12:21: checkpoint.topic is empty: without checkpoints, walferry does not notice if events are skipped because the slot was recreated or moved; state.store keeps them in Postgres",
			"walferry.yaml:2:5: databases[0] has no messages.prefix, so no logical message is an event. An earlier version published those with the prefix outbox: " +
				"set messages.prefix to that, or to \"\"",
		}},
		{"plain in tls", text("host=localhost", "[kafka:9092]", "\n  tls: {enabled: true}"), nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := parse(t, test.text).Warnings(); !reflect.DeepEqual(got, test.want) {
				t.Errorf("got %q\nwant %q", got, test.want)
			}
		})
	}
}

func TestSecretIsNeverShown(t *testing.T) {
	config := parse(t, strings.Replace(minimum, "[127.0.0.1:9092]",
		"[127.0.0.1:9092]\n  sasl: {mechanism: PLAIN, username: u, password: hunter2}", 1))
	config.Databases[0].DSN = "hunter2"
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d", "%08b"} {
		if got := fmt.Sprintf(verb, config.Kafka.SASL); strings.Contains(got, "hunter2") || strings.Contains(got, "68756e74657232") {
			t.Errorf("%s shows the secret: %s", verb, got)
		}
		if got := fmt.Sprintf(verb, config); strings.Contains(got, "hunter2") {
			t.Errorf("%s shows the secret: %s", verb, got)
		}
	}
	encoded, err := json.Marshal(config)
	if err != nil || strings.Contains(string(encoded), "hunter2") || !strings.Contains(string(encoded), `"Password":"redacted"`) {
		t.Errorf("got JSON %s, error %v", encoded, err)
	}
	secret := config.Kafka.SASL.Password
	if got, want := secret.String()+secret.GoString()+secret.Reveal(), "redactedredactedhunter2"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSize(t *testing.T) {
	for size, want := range map[Size]string{0: "0B", 1: "1B", 1000000: "1MB", 33554432: "32MiB", 1001: "1001B", 3000: "3KB"} {
		if got := size.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
