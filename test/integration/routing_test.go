package integration

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/ops/replay"
)

// withSources gives the world other sources and more options of kafka, both as YAML in flow style, and returns the file. @ is the world's prefix.
func (w *world) withSources(sources, kafka string) (path string) {
	w.t.Helper()
	text := fmt.Sprintf("databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, %s}]\n", w.cfg.Databases[0].DSN.Reveal(), w.prefix,
		strings.NewReplacer("@", w.prefix, "\n", " ", "\t", "").Replace(sources))
	text += fmt.Sprintf("kafka: {brokers: %q, dead_letter_topic: %s-dead, %s}\n", strings.Join(w.cfg.Kafka.Brokers, ","), w.prefix, kafka)
	text += "delivery: " + w.cfg.Delivery + "\ncheckpoint: {interval: 100ms}\nadmin: {listen: ''}\nlog: {format: json}\n"
	w.cfg = parseConfig(w.t, text)
	return writeFile(w.t, text)
}

// newTopic creates a topic of the world. Each of configs is key=value.
func (w *world) newTopic(name string, partitions int32, configs ...string) {
	w.t.Helper()
	values := map[string]*string{}
	for _, c := range configs {
		key, value, _ := strings.Cut(c, "=")
		values[key] = &value
	}
	if _, err := w.kafkaAdmin().CreateTopic(w.t.Context(), partitions, 1, values, w.prefix+"."+name); err != nil {
		w.t.Fatal(err)
	}
}

// allowBytes sets max.message.bytes of a topic of the world, and waits until it applies.
func (w *world) allowBytes(name, size string) {
	w.t.Helper()
	admin, topic := w.kafkaAdmin(), w.prefix+"."+name
	if _, err := admin.AlterTopicConfigs(w.t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: &size}}, topic); err != nil {
		w.t.Fatal(err)
	}
	await(w.t, "the new limit", func() error {
		configs, err := admin.DescribeTopicConfigs(w.t.Context(), topic)
		if err == nil && kafka.ConfigValues(configs[0])["max.message.bytes"] != size {
			err = errors.New("it is the old one")
		}
		return err
	})
}

// caughtUp waits until a running bridge has confirmed everything that is written so far.
func (w *world) caughtUp() {
	w.t.Helper()
	end := w.walEnd()
	await(w.t, "the bridge to catch up", func() error {
		if w.query("SELECT (confirmed_flush_lsn >= $1::pg_lsn)::text FROM pg_replication_slots WHERE slot_name = $2", end, w.prefix) != "true" {
			return errors.New("the slot is before " + end)
		}
		return nil
	})
}

// mustHaveRecords compares the world's records, in the order of their ids. A line has topic, key, value and headers; nil is <nil>.
func (w *world) mustHaveRecords(want ...string) []*kgo.Record {
	w.t.Helper()
	records := w.records()
	slices.SortFunc(records, func(a, b *kgo.Record) int { return cmp.Compare(header(a, "id"), header(b, "id")) })
	var got []string
	for _, r := range records {
		line := strings.TrimPrefix(r.Topic, w.prefix+".")
		for _, b := range [][]byte{r.Key, r.Value} {
			if line += " " + string(b); b == nil {
				line += "<nil>"
			}
		}
		for _, h := range r.Headers {
			if h.Key != event.HeaderPosition {
				line += " " + h.Key + "=" + string(h.Value)
			}
		}
		got = append(got, line)
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("got\n%.2000s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return records
}

func TestSourcesOfDifferentShapes(t *testing.T) {
	w := bareWorld(t, newest(t), "", onceEach)
	path := w.withSources(`outbox: [
		{table: orders, topic: '@.{region}', allowed_topics: ['@.e*'], tombstones: never, headers: {kind: type, again: type},
			columns: {aggregatetype: '', partition: shard, timestamp: at, headers: meta, tracecontext: trace},
			on_poison: dead_letter, on_poison_kind: {too_large: claim_check}},
		{table: mail, topic: '@.{table.name}', columns: {id: n, aggregateid: n, aggregatetype: '', payload: body}}],
		messages: [{prefix: outbox, topic: '@.{aggregatetype}'}, {prefix: 'audit.*', topic: '@.audit', columns: {aggregatetype: '', aggregateid: ''}}]`, "")
	w.exec("CREATE TABLE mail (n bigint, body bytea); CREATE TABLE orders (id text, aggregateid text, type text, payload text," +
		" region text, shard int, at timestamptz, meta jsonb, trace text)")
	w.setup()
	w.newTopic("eu", 4, "retention.ms=-1")
	w.exec(`INSERT INTO orders VALUES ('1', 'k', 'T', 'p', 'eu', 3, '2020-02-03 04:05:06.789+01', '{"tenant": "acme"}', E'#now\nbaggage=a\\=b\n'),
			('2', 'k', NULL, NULL, 'eu', 1, '1950-01-01', NULL, NULL), ('3', 'k', NULL, repeat('x', 9000000), 'eu', NULL, NULL, '{"a": 1}', NULL),
			('forbidden', 'k', NULL, 'p', 'us', NULL, NULL, NULL, NULL), ('7', 'k', NULL, 'p', 'eu', 4, NULL, NULL, NULL);
		INSERT INTO mail VALUES (4, 'bytes');
		SELECT pg_logical_emit_message(true, 'outbox', '{"id": 5, "aggregatetype": "mail", "aggregateid": "k", "payload": 1}'),
			pg_logical_emit_message(true, 'audit.login', '{"id": 6, "payload": 2}'), pg_logical_emit_message(true, 'audit', 'not ours')`)
	r := w.run("")
	w.caughtUp()
	want := []string{
		"eu k p id=1 again=T kind=T tenant=acme baggage=a=b", "eu k  id=2", `eu k {"schema":"public","table":"orders","id":"3"} id=3 a=1 walferry-claim-check=true walferry-database=shop`,
		"mail 4 bytes id=4", "mail k 1 id=5", "audit <nil> 2 id=6",
	}
	records := w.mustHaveRecords(want...)
	for i, want := range []string{"3 2020-02-03T03:05:06.789Z", "1 1970-01-01T00:00:00Z"} {
		if got := fmt.Sprint(records[i].Partition, " ", records[i].Timestamp.UTC().Format(time.RFC3339Nano)); got != want {
			t.Errorf("partition and time %s, want %s", got, want)
		}
	}
	if topics, err := w.kafkaAdmin().ListTopics(t.Context()); err != nil || topics.Has(w.prefix+".us") {
		t.Errorf("a topic outside of allowed_topics was created, or %v", err)
	}

	// A partition that is added serves the dead letter, and the running bridge.
	if _, err := w.kafkaAdmin().CreatePartitions(t.Context(), 1, w.prefix+".eu"); err != nil {
		t.Fatal(err)
	}
	<-time.After(1100 * time.Millisecond) // for how long the bridge trusts the number of partitions
	w.exec("INSERT INTO orders VALUES ('8', 'other', NULL, 'p', 'eu', 4)")
	w.caughtUp()
	if stdout, _ := walferry(t, "dlq", "retry", "-c", path).exit(1); !strings.Contains(stdout, "1 published, 0 discarded, 1 left") ||
		!strings.Contains(stdout, "allowed_topics") {
		t.Error(stdout)
	}
	w.mustHaveRecords(append(want, "eu k p id=7 walferry-replay-id=dlq-retry", "eu other p id=8")...)
	w.exec("DELETE FROM orders WHERE id = 'forbidden'")
	walferry(t, "reconcile", "-c", path).exit(0)
	r.drain()
}

func TestTenantsComeAndGoWithoutARestart(t *testing.T) {
	w := bareWorld(t, oldest(t), "", nil)
	path := w.withSources(`outbox: [{table: 't_*.outbox', topic: '@.{table.schema}', columns: {aggregatetype: '', aggregateid: id}}]`, "")
	create := func(schema string) string {
		return fmt.Sprintf("CREATE SCHEMA %s; CREATE TABLE %[1]s.outbox (id text, payload text);", schema)
	}
	publish := func(schema string) string { return "ALTER PUBLICATION walferry ADD TABLE " + schema + ".outbox;" }
	w.exec(create("t_first") + create("txother"))
	w.setup()
	w.exec(create("t_gone") + publish("t_gone") + "INSERT INTO t_gone.outbox VALUES (1, 'p'); INSERT INTO txother.outbox VALUES (0, 'p')")
	w.exec("DROP SCHEMA t_gone CASCADE; ALTER DATABASE " + w.prefix + " SET wal_sender_timeout = '6s'") // the catalog is checked three times as often
	r := w.run("")
	r.awaitState(bridge.Streaming)
	w.exec(create("t_new") + publish("t_new") + create("t_forgotten") + "INSERT INTO t_first.outbox VALUES (2, 'p'); INSERT INTO t_new.outbox VALUES (3, 'p')")
	w.exec("DROP SCHEMA t_first CASCADE")
	await(t, "the checkpoint to know the tables", func() error {
		w.caughtUp()
		c, err := w.wiring().ReadCheckpoint(t.Context())
		if err == nil && (c.Membership["t_new.outbox"] == "" || c.Membership["t_first.outbox"] != "") {
			err = fmt.Errorf("it has %v", c.Membership)
		}
		return err
	})
	want := []string{"t_gone 1 p id=1", "t_first 2 p id=2", "t_new 3 p id=3"}
	w.mustHaveRecords(want...)
	if log := r.log.String(); strings.Count(log, `"message":"streaming"`) != 1 || !strings.Contains(log, "the table is new to this slot") {
		t.Error("more than one session, or no warning of rows that may be older than ADD TABLE")
	}

	// A table that Postgres does not send must not go unnoticed, and the hint must bring its rows.
	w.exec("INSERT INTO t_forgotten.outbox VALUES (4, 'p')")
	if err := r.wait(); err == nil || !strings.Contains(err.Error(), `"t_forgotten"."outbox" matches a pattern`) {
		t.Fatal(err)
	}
	w.setup()
	r = w.run("")
	r.awaitState(bridge.Streaming)
	walferry(t, "reconcile", "--repair", "-c", path).exit(0)
	r.drain()
	w.dropSlot(w.prefix)
	w.exec("INSERT INTO t_new.outbox VALUES (5, 'p')")
	walferry(t, "recover", "-c", path, "--report", filepath.Join(t.TempDir(), "report")).exit(0)
	w.mustHaveRecords(append(want, "t_forgotten 4 p id=4 walferry-source=table", "t_new 5 p id=5 walferry-source=table")...)
}

func TestEventsInArrays(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", nil)
		w.withSources("retain: {max_bytes: 10GiB}, messages: {prefix: outbox, topic: '@.{aggregatetype}', headers: {t: tenant}, on_poison: dead_letter}", "")
		w.setup()
		start, err := event.ParseLSN(w.walEnd())
		if err != nil {
			t.Fatal(err)
		}
		w.exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY['1', 'a', 'k', 'T', '{"ä": 1}', 'tenant', 'acme', 'other', 'x'])),
			pg_logical_emit_message(true, 'foreign', array_send(ARRAY[['a'], ['b']])),
			pg_logical_emit_message(true, 'outbox', array_send(ARRAY[['2', 'a', 'k', 'T', NULL], ['bad', 'a', NULL, 'T', ''], ['3', 'a', 'k', NULL, '']])),
			pg_logical_emit_message(true, 'outbox', array_send(ARRAY['4', 'a', 'k', 'T', '\x00ff']::bytea[]))`)
		w.drainAll()
		for i, r := range w.mustHaveRecords(`a k {"ä": 1} id=1 t=acme`, "a k <nil> id=2", "a k  id=3", "a k \x00\xff id=4") {
			if at, _ := event.ParsePosition(header(r, event.HeaderPosition)); at.Index != []uint64{0, 3, 5, 6}[i] {
				t.Errorf("event %d has the position %s", i+1, at)
			}
		}
		alone, _ := hex.DecodeString(w.query("SELECT encode(array_send(ARRAY['bad', 'a', NULL, 'T', '']), 'hex')"))
		if letters := w.deadLetters(); len(letters) != 1 || !bytes.HasSuffix(letters[0].Value, alone) {
			t.Errorf("dead letters %v, want the bad event alone", letters)
		}

		// A message that is larger than the read buffer. A replay gives each event the position that it had.
		w.exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(ARRAY['n' || n, 'a', nullif(n, 1)::text, 'T', repeat('x', 3000)])))
			FROM generate_series(1, 1000) n`)
		w.drainAll()
		o := replay.Options{Options: w.wiring(), Request: replay.Request{FromLSN: start}, Target: replay.Target{InPlace: true}, Say: func(string) {}}
		if _, err := replay.Run(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		records, events := w.records(), map[string]bool{}
		for _, r := range records {
			events[header(r, "id")+" "+header(r, event.HeaderPosition)] = true
		}
		if letters := w.deadLetters(); len(events) != 1003 || len(records) != 2*1003 || len(letters) != 2 || len(letters[1].Value) > 4000 {
			t.Errorf("%d events in %d records, %d dead letters", len(events), len(records), len(letters))
		}
	})
}
