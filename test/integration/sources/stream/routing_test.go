package stream

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestSourcesOfDifferentShapes(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", world.OnceEach)
	path := w.WithSources(`outbox: [
		{table: orders, topic: '@.{region}', allowed_topics: ['@.e*'], tombstones: never, headers: {kind: type, again: type},
			columns: {aggregatetype: '', partition: shard, timestamp: at, headers: meta, tracecontext: trace},
			on_poison: dead_letter, on_poison_kind: {too_large: claim_check}},
		{table: mail, topic: '@.{table.name}', columns: {id: n, aggregateid: n, aggregatetype: '', payload: body}}],
		messages: [{prefix: outbox, topic: '@.{aggregatetype}'}, {prefix: 'audit.*', topic: '@.audit', columns: {aggregatetype: '', aggregateid: ''}}]`, "")
	w.Exec("CREATE TABLE mail (n bigint, body bytea); CREATE TABLE orders (id text, aggregateid text, type text, payload text," +
		" region text, shard int, at timestamptz, meta jsonb, trace text)")
	w.Setup()
	w.Kafka().NewTopic("eu", 4, "retention.ms=-1")
	w.Exec(`INSERT INTO orders VALUES ('1', 'k', 'T', 'p', 'eu', 3, '2020-02-03 04:05:06.789+01', '{"tenant": "acme"}', E'#now\nbaggage=a\\=b\n'),
			('2', 'k', NULL, NULL, 'eu', 1, '1950-01-01', NULL, NULL), ('3', 'k', NULL, repeat('x', 9000000), 'eu', NULL, NULL, '{"a": 1}', NULL),
			('forbidden', 'k', NULL, 'p', 'us', NULL, NULL, NULL, NULL), ('7', 'k', NULL, 'p', 'eu', 4, NULL, NULL, NULL);
		INSERT INTO mail VALUES (4, 'bytes');
		SELECT pg_logical_emit_message(true, 'outbox', '{"id": 5, "aggregatetype": "mail", "aggregateid": "k", "payload": 1}'),
			pg_logical_emit_message(true, 'audit.login', '{"id": 6, "payload": 2}'), pg_logical_emit_message(true, 'audit', 'not ours')`)
	r := w.Run("")
	w.CaughtUp()
	want := []string{
		"eu k p id=1 again=T kind=T tenant=acme baggage=a=b", "eu k  id=2", `eu k {"schema":"public","table":"orders","id":"3"} id=3 a=1 walferry-claim-check=true walferry-database=shop`,
		"mail 4 bytes id=4", "mail k 1 id=5", "audit <nil> 2 id=6",
	}
	records := w.Kafka().MustHaveRecords(want...)
	for i, want := range []string{"3 2020-02-03T03:05:06.789Z", "1 1970-01-01T00:00:00Z"} {
		if got := fmt.Sprint(records[i].Partition, " ", records[i].Timestamp.UTC().Format(time.RFC3339Nano)); got != want {
			t.Errorf("partition and time %s, want %s", got, want)
		}
	}
	if topics, err := w.Kafka().Admin().ListTopics(t.Context()); err != nil || topics.Has(w.Prefix+".us") {
		t.Errorf("a topic outside of allowed_topics was created, or %v", err)
	}

	// A partition that is added serves the dead letter, and the running bridge.
	if _, err := w.Kafka().Admin().CreatePartitions(t.Context(), 1, w.Prefix+".eu"); err != nil {
		t.Fatal(err)
	}
	<-time.After(1100 * time.Millisecond) // for how long the bridge trusts the number of partitions
	w.Exec("INSERT INTO orders VALUES ('8', 'other', NULL, 'p', 'eu', 4)")
	w.CaughtUp()
	if stdout, _ := world.Walferry(t, "dlq", "retry", "-c", path).Exit(1); !strings.Contains(stdout, "1 published, 0 discarded, 1 left") ||
		!strings.Contains(stdout, "allowed_topics") {
		t.Error(stdout)
	}
	w.Kafka().MustHaveRecords(append(want, "eu k p id=7 walferry-replay-id=dlq-retry", "eu other p id=8")...)
	w.Exec("DELETE FROM orders WHERE id = 'forbidden'")
	world.Walferry(t, "reconcile", "-c", path).Exit(0)
	r.Drain()
}

func TestTenantsComeAndGoWithoutARestart(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Oldest(t), "", nil)
	path := w.WithSources(`outbox: [{table: 't_*.outbox', topic: '@.{table.schema}', columns: {aggregatetype: '', aggregateid: id}}]`, "")
	create := func(schema string) string {
		return fmt.Sprintf("CREATE SCHEMA %s; CREATE TABLE %[1]s.outbox (id text, payload text);", schema)
	}
	publish := func(schema string) string { return "ALTER PUBLICATION walferry ADD TABLE " + schema + ".outbox;" }
	w.Exec(create("t_first") + create("txother"))
	w.Setup()
	w.Exec(create("t_gone") + publish("t_gone") + "INSERT INTO t_gone.outbox VALUES (1, 'p'); INSERT INTO txother.outbox VALUES (0, 'p')")
	w.Exec("DROP SCHEMA t_gone CASCADE; ALTER DATABASE " + w.Prefix + " SET wal_sender_timeout = '6s'") // the catalog is checked three times as often
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.Exec(create("t_new") + publish("t_new") + create("t_forgotten") + "INSERT INTO t_first.outbox VALUES (2, 'p'); INSERT INTO t_new.outbox VALUES (3, 'p')")
	w.Exec("DROP SCHEMA t_first CASCADE")
	world.Await(t, "the checkpoint to know the tables", func() error {
		w.CaughtUp()
		c, err := w.Open().ReadCheckpoint(t.Context())
		if err == nil && (c.Membership["t_new.outbox"] == "" || c.Membership["t_first.outbox"] != "") {
			err = fmt.Errorf("it has %v", c.Membership)
		}
		return err
	})
	record := func(schema string, id int) string {
		return fmt.Sprintf("%s %d p id=%[2]d walferry-table=shop/%[1]s.outbox", schema, id)
	}
	want := []string{record("t_gone", 1), record("t_first", 2), record("t_new", 3)}
	w.Kafka().MustHaveRecords(want...)
	if log := r.Log.String(); strings.Count(log, `"message":"streaming"`) != 1 || strings.Contains(log, "the table is new to this slot") {
		t.Error("more than one session, or a warning of a table that was published before its first row")
	}

	// A table that Postgres does not send must not go unnoticed, and the hint must bring its rows.
	w.Exec("INSERT INTO t_forgotten.outbox VALUES (4, 'p')")
	if err := r.Wait(); err == nil || !strings.Contains(err.Error(), `"t_forgotten"."outbox" matches a pattern`) {
		t.Fatal(err)
	}
	w.Setup()
	r = w.Run("")
	r.AwaitState(monitor.Streaming)
	world.Walferry(t, "reconcile", "--repair", "-c", path).Exit(0)
	r.Drain()
	w.Postgres().DropSlot(w.Prefix)
	w.Exec("INSERT INTO t_new.outbox VALUES (5, 'p')")
	world.Walferry(t, "recover", "-c", path, "--report", filepath.Join(t.TempDir(), "report")).Exit(0)
	w.Kafka().MustHaveRecords(append(want, record("t_forgotten", 4)+" walferry-source=table", record("t_new", 5)+" walferry-source=table")...)
}

func TestEventsInArrays(t *testing.T) {
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.WithSources("retain: {max_bytes: 10GiB}, messages: {prefix: outbox, topic: '@.{aggregatetype}', headers: {t: tenant}, on_poison: dead_letter}", "")
		w.Setup()
		start, err := event.ParseLSN(w.Postgres().WALEnd())
		if err != nil {
			t.Fatal(err)
		}
		w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY['1', 'a', 'k', 'T', '{"ä": 1}', 'tenant', 'acme', 'other', 'x'])),
			pg_logical_emit_message(true, 'foreign', array_send(ARRAY[['a'], ['b']])),
			pg_logical_emit_message(true, 'outbox', array_send(ARRAY[['2', 'a', 'k', 'T', NULL], ['bad', 'a', NULL, 'T', ''], ['3', 'a', 'k', NULL, '']])),
			pg_logical_emit_message(true, 'outbox', array_send(ARRAY['4', 'a', 'k', 'T', '\x00ff']::bytea[]))`)
		w.DrainAll()
		for i, r := range w.Kafka().MustHaveRecords(`a k {"ä": 1} id=1 t=acme`, "a k <nil> id=2", "a k  id=3", "a k \x00\xff id=4") {
			if at, _ := event.ParsePosition(world.Header(r, event.HeaderPosition)); at.Index != []uint64{0, 3, 5, 6}[i] {
				t.Errorf("event %d has the position %s", i+1, at)
			}
		}
		alone, _ := hex.DecodeString(w.Query("SELECT encode(array_send(ARRAY['bad', 'a', NULL, 'T', '']), 'hex')"))
		if letters := w.Kafka().DeadLetters(); len(letters) != 1 || !bytes.HasSuffix(letters[0].Value, alone) {
			t.Errorf("dead letters %v, want the bad event alone", letters)
		}

		// A message that is larger than the read buffer. A replay gives each event the position that it had.
		w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(ARRAY['n' || n, 'a', nullif(n, 1)::text, 'T', repeat('x', 3000)])))
			FROM generate_series(1, 1000) n`)
		w.DrainAll()
		o := replay.Options{DB: w.Open(), Request: replay.Request{FromLSN: start}, Target: replay.Target{InPlace: true}, Say: func(string) {}}
		if _, err := replay.Run(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		records, events := w.Records(), map[string]bool{}
		for _, r := range records {
			events[world.Header(r, "id")+" "+world.Header(r, event.HeaderPosition)] = true
		}
		if letters := w.Kafka().DeadLetters(); len(events) != 1003 || len(records) != 2*1003 || len(letters) != 2 || len(letters[1].Value) > 4000 {
			t.Errorf("%d events in %d records, %d dead letters", len(events), len(records), len(letters))
		}
	})
}
