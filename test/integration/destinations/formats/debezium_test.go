package formats

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/shadow"
	"github.com/walferry/walferry/internal/testkit/world"
)

// writesGolden configures the world from a preset, for one table and with topics of its own. It writes the rows of orders that the preset
// has for that table, and returns their lines and the configuration.
func writesGolden(w *world.World, all []goldenLine, preset, table string) (lines []goldenLine, yaml string) {
	w.T.Helper()
	const router = "transforms.outbox."
	more := []string{"table.include.list=public." + table, router + "route.topic.replacement=" + w.Prefix + ".$1"}
	if table == "outbox" { // a missing column must change nothing, in the WAL and in a query
		more = append(more, router+"table.fields.additional.placement=absent:header", router+"table.fields.additional.error.on.missing=false")
	}
	yaml, err := imports(w, preset, more...)
	if err != nil {
		w.T.Fatal(err)
	}
	topic := w.Kafka().CreateTopic("order", goldenPartitions, map[string]*string{"retention.ms": new("-1")})
	for _, l := range all {
		if l.Preset == preset && l.Table == table && l.Then == "" && l.Record.Topic == "outbox.event.order" {
			l.Record.Topic, lines = topic, append(lines, l)
			w.Exec(l.sql())
		}
	}
	return lines, yaml
}

func TestDebeziumGoldenRowsThroughKafka(t *testing.T) {
	all := goldenLines(t)
	for preset, table := range map[string]string{"default-expand": "outbox", "headers-default": "outbox_extra", "connect-placement": "outbox_extra"} {
		t.Run(preset, func(t *testing.T) {
			w := goldenWorld(t, world.Oldest(t))
			lines, _ := writesGolden(w, all, preset, table)
			o := w.Options("", zerolog.InfoLevel)
			o.AdoptSlot = true
			bridge := w.Start(o)
			result, defects := w.Commands().Reconcile(false) // waits for the bridge, and builds each record again from the table
			bridge.Drain()
			if len(defects) > 0 || result.Total.Records != int64(len(lines)) || len(lines) < 10 {
				t.Errorf("%d rows: %+v, %+v", len(lines), result.Total, defects)
			}
			records := map[string]*kgo.Record{}
			w.EachRecord(func(r *kgo.Record) { records[world.Header(r, "id")] = r })
			for _, l := range lines {
				l.check(w, records[world.Header(l.recorded(), "id")])
			}
		})
	}
}

func TestDebeziumRowsOfChangedTables(t *testing.T) {
	world.Parallel(t)
	w := goldenWorld(t, world.Newest(t))
	if _, err := imports(w, "default"); err != nil {
		t.Fatal(err)
	}
	cases := []struct{ table, key, then, want string }{
		{"outbox_bigint", "7", "DROP TABLE outbox_bigint", `{"type":"int32","optional":false},"payload":7}`},
		{"outbox_json", "'k'", "ALTER TABLE outbox_json RENAME TO elsewhere", `{"type":"string","optional":false},"payload":"k"}`},
		{"outbox_text", "'8'", "ALTER TABLE outbox_text ALTER aggregateid TYPE int USING 8", `{"type":"string","optional":false},"payload":"8"}`},
		{"outbox_nullable", "NULL", "TRUNCATE outbox_nullable; ALTER TABLE outbox_nullable ALTER aggregateid SET NOT NULL", `{"type":"string","optional":true},"payload":null}`},
	}
	for _, c := range cases {
		beginCase(w, c.table)
		w.Exec(fmt.Sprintf("INSERT INTO %s VALUES ('%032d', 'order', %s, 'T', '{}')", c.table, 1, c.key))
		w.Exec(c.then)
	}
	records := routeCases(w, pendingWAL(w), func(string) bool { return true })
	for _, c := range cases {
		if got := string(records[c.table].Key); got != `{"schema":`+c.want {
			t.Errorf("after %s, the key is %s", c.then, got)
		}
	}
}

// The topic holds what Debezium has recorded, with one fault of each kind. `make test-all PART=debezium` runs the command beside a real Debezium.
func TestShadowFindsEachDifference(t *testing.T) {
	w := goldenWorld(t, world.Newest(t))
	lines, yaml := writesGolden(w, goldenLines(t), "json", "outbox")
	w.Exec("INSERT INTO outbox VALUES (gen_random_uuid(), 'no topic', 'k', 'T', NULL)")
	var records []*kgo.Record
	for _, l := range lines {
		records = append(records, l.recorded())
	}
	records[1].Key, records[2].Value = []byte("orderId"), nil
	records[3].Partition = (records[3].Partition + 1) % goldenPartitions
	records[4].Headers[4].Value = bytes.Trim(records[4].Headers[4].Value, `"`)
	slices.Reverse(records[5].Headers)
	records[6].Partition, records[6].Headers[4].Value = records[0].Partition, []byte("unknown")
	records = append(records, lines[0].recorded()) // a duplicate is no difference
	client, err := kgo.NewClient(kgo.SeedBrokers(world.SharedKafka()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	if err := os.WriteFile(path, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	const slots = "SELECT string_agg(slot_name || confirmed_flush_lsn, ' ') FROM pg_replication_slots WHERE database = current_database()"
	before, args := w.Query(slots), []string{"shadow", "--config", path, "--wait", "0s", "--events"}

	world.Walferry(t, append(args, "1", "--topic-prefix", "")...).Exit(1)
	stdout, stderr := world.Walferry(t, append(args, fmt.Sprint(len(lines)+1), "--json")...).Exit(68)
	var report shadow.Report
	if err := json.Unmarshal([]byte(stdout), &report); err != nil || report.Equal != len(lines)-6 || len(report.Differences) != 8 ||
		strings.Count(stdout, `"count": 1,`) != 8 || strings.Contains(stdout+stderr, "orderId") {
		t.Errorf("%v\n%s%s", err, stderr, stdout)
	}
	world.Await(t, "the slots are as before", func() error {
		if now := w.Query(slots); now != before {
			return fmt.Errorf("%s, before %s", now, before)
		}
		return nil
	})
	if got := len(w.Records()); got != len(records) {
		t.Errorf("Debezium's topic has %d records, before %d", got, len(records))
	}
	w.Exec("SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", w.Prefix, w.Postgres().WALEnd())
	if _, stderr := world.Walferry(t, append(args, "1", "--duration", "200ms")...).Exit(1); !strings.Contains(stderr, "no event to compare") {
		t.Errorf("without events: %s", stderr)
	}
}

// The header id is JSON with a schema here. Commands must recognise a row's record by it, and write the same bytes as the bridge.
func TestDebeziumRecordsOfRetryAndRecover(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	const source = "outbox: [{table: outbox, on_poison: dead_letter, debezium: {runtime: server, topic.prefix: a, route.topic.replacement: '@.$1'}"
	w.WithSources(source+", allowed_topics: [none]}]", "")
	w.Setup()
	w.Insert("k", "{}")
	w.DrainAll()
	path := w.WithSources(source+"}]", "")
	world.Walferry(t, "dlq", "retry", "-c", path).Exit(0)
	w.Insert("k", "{}")
	w.DrainAll()
	w.Postgres().DropSlot(w.Prefix)
	w.Exec("UPDATE outbox SET type = type") // so that recover looks for the published rows too
	w.Insert("k", "{}")
	world.Walferry(t, "recover", "-c", path, "--report", filepath.Join(t.TempDir(), "report")).Exit(0)
	records := w.Records()
	for _, r := range records {
		if !bytes.Equal(r.Key, records[1].Key) || !bytes.Equal(r.Value, records[1].Value) || !strings.HasPrefix(world.Header(r, "id"), `{"schema"`) {
			t.Errorf("record %s %s, id %s", r.Key, r.Value, world.Header(r, "id"))
		}
	}
	if len(records) != 3 {
		t.Errorf("%d records, want 3", len(records))
	}
}
