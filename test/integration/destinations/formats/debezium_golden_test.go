package formats

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/xi2/xz"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands/fromdebezium"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/debezium"
	"github.com/walferry/walferry/internal/testkit/world"
	kafkasink "github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// goldenLine is a line of testdata/debezium/records.ndjson.xz.
type goldenLine struct {
	Preset, Case, Table, Then string
	Row                       map[string]*string
	Message                   *struct{ Prefix, Content, Transactional string }
	Unstable                  any
	Record                    *struct {
		Topic, Timestamp string
		Partition        int32
		Key, Value       goldenBytes
		Headers          []goldenBytes
	}
}

type goldenBytes struct {
	Name   string
	Base64 []byte
}

const goldenPartitions = 6

func goldenFile(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/debezium/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func goldenLines(t *testing.T) (lines []goldenLine) {
	t.Helper()
	r, err := xz.NewReader(bytes.NewReader(goldenFile(t, "records.ndjson.xz")), 0)
	for dec := json.NewDecoder(r); err == nil && dec.More(); {
		lines = append(lines, goldenLine{})
		err = dec.Decode(&lines[len(lines)-1])
	}
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

// sql returns the statement that writes the line's row or message.
func (l goldenLine) sql() string {
	if m := l.Message; m != nil {
		return fmt.Sprintf("SELECT pg_logical_emit_message(%s, '%s', %s)", m.Transactional, m.Prefix, pg.QuoteLiteral(m.Content))
	}
	var names, values []string
	for name, value := range l.Row {
		names, values = append(names, name), append(values, "NULL")
		if value != nil {
			values[len(values)-1] = pg.QuoteLiteral(*value)
		}
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", l.Table, strings.Join(names, ","), strings.Join(values, ","))
}

// recorded returns Debezium's record, or nil.
func (l goldenLine) recorded() *kgo.Record {
	if l.Record == nil {
		return nil
	}
	r := &kgo.Record{Topic: l.Record.Topic, Partition: l.Record.Partition, Key: l.Record.Key.Base64, Value: l.Record.Value.Base64}
	for _, h := range l.Record.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Base64})
	}
	return r
}

// wanted returns Debezium's record with the differences that docs/guides/debezium.md lists, and the reasons that may apply.
func (l goldenLine) wanted(w *world.World) (r *kgo.Record, reason string) {
	r = l.recorded()
	edit := func(b *[]byte, pairs ...string) { *b = []byte(strings.NewReplacer(pairs...).Replace(string(*b))) }
	nullFor := func(b *[]byte, text string) {
		edit(b, `"payload":"`+text+`"`, `"payload":null`)
		if string(*b) == text {
			*b = nil
		} else if string(*b) == `"`+text+`"` {
			*b = []byte("null")
		}
	}
	switch {
	case l.Case == "message-not-transactional":
		return nil, "a message outside of a transaction"
	case l.Case == "default-null-key":
		nullFor(&r.Key, "nobody")
		r.Partition = partitionOf(&kgo.Record{Key: r.Key, Partition: -1})
		return r, "NULL for a default"
	case l.Case == "extra-nulls":
		edit(&r.Value, `"channel":"web"`, `"channel":null`, ",channel=web", "")
		for i := range r.Headers {
			if r.Headers[i].Key == "channel" {
				nullFor(&r.Headers[i].Value, "web")
			}
		}
		r.Headers = slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "channel" && h.Value == nil })
		return r, "NULL for a default"
	case l.Case == "jsonb-array-of-arrays-of-objects":
		edit(&r.Value, `[[{"a":1}],[{"a":2}]]`, `[[{"a":1,"b":null}],[{"a":2,"b":3}]]`, "{a=2}", "{a=2,b=3}",
			`"field":"a"}`, `"field":"a"},{"type":"int32","optional":true,"field":"b"}`)
	case l.Case == "jsonb-lines-nested-different-keys":
		edit(&r.Value, `{"id":"A-1"}`, `{"id":"A-1","lot":null}`, `{"id":"B-7"}`, `{"id":"B-7","lot":4}`, "{id=B-7}", "{id=B-7,lot=4}")
	case l.Preset == "envelope-string":
		edit(&r.Value, "java.nio.HeapByteBuffer[pos=0 lim=3 cap=3]", "AP8Q")
	case r != nil && bytes.HasPrefix(r.Value, []byte("java.nio.HeapByteBuffer")):
		if err := w.Conn.QueryRow(w.T.Context(), "SELECT $1::text::bytea", l.Row["payload"]).Scan(&r.Value); err != nil {
			w.T.Fatal(err)
		}
	}
	return r, "data that Debezium loses"
}

func partitionOf(r *kgo.Record) int32 {
	return int32(kafkaclient.Partitioner("murmur2").ForTopic("").Partition(r, goldenPartitions))
}

// show prints all that is compared of a record.
func (l goldenLine) show(r *kgo.Record) string {
	if r == nil {
		return "no record"
	}
	quote := func(b []byte) string {
		if b == nil {
			return "NULL"
		}
		return fmt.Sprintf("%#q", b)
	}
	value := r.Value
	if l.Unstable != nil {
		value = debezium.SortFields(bytes.ReplaceAll(value, []byte("sku=A-1,qty=2"), []byte("qty=2,sku=A-1")))
	}
	text := r.Topic + " " + quote(r.Key) + " " + quote(value)
	if r.Key != nil {
		text += fmt.Sprint(" partition ", r.Partition)
	}
	for _, h := range r.Headers {
		if h.Key == debezium.HeaderRunID {
			h.Value = bytes.Replace(h.Value, []byte(debezium.PlainID(h.Value)), fmt.Append(nil, len(debezium.PlainID(h.Value))), 1)
		}
		text += " " + h.Key + "=" + quote(h.Value)
	}
	return text
}

// goldenWorld has the tables of the golden rows, and a publication and a slot as Debezium creates them.
func goldenWorld(t *testing.T, admin string) *world.World {
	t.Helper()
	w := world.Bare(t, admin, "", nil)
	w.Exec(string(goldenFile(t, "tables.sql")) + "CREATE PUBLICATION dbz_publication FOR ALL TABLES")
	w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix)
	return w
}

// imports configures the world from a preset and further properties, and returns the YAML.
func imports(w *world.World, preset string, more ...string) (string, error) {
	w.T.Helper()
	text, c := goldenFile(w.T, preset+".properties"), w.Conn.Config()
	more = append(more, "database.hostname="+c.Host, fmt.Sprint("database.port=", c.Port), "database.dbname="+c.Database,
		"database.user="+c.User, "database.password="+c.Password, "slot.name="+w.Prefix)
	for _, line := range more {
		switch {
		case strings.HasPrefix(preset, "connect-"):
		case strings.HasPrefix(line, "transforms."):
			line = "debezium." + line
		default:
			line = "debezium.source." + line
		}
		text = append(text, "\n"+line...)
	}
	result, err := fromdebezium.Import(fromdebezium.Input{Connector: text, Brokers: strings.Join(world.SharedKafka(), ",")})
	if err != nil {
		return "", err
	}
	if len(result.Differences) > 0 {
		return "", errors.New(result.Differences[0])
	}
	w.Cfg = world.ParseConfig(w.T, result.YAML)
	return result.YAML, nil
}

// pendingWAL returns the pgoutput messages that the slot of a goldenWorld has.
func pendingWAL(w *world.World) [][]byte {
	w.T.Helper()
	w.Exec("SET TimeZone = UTC")
	rows, _ := w.Conn.Query(w.T.Context(), `SELECT data FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL,
		'proto_version', '1', 'publication_names', 'dbz_publication', 'messages', 'true')`, w.Prefix)
	wal, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	if err != nil {
		w.T.Fatal(err)
	}
	return wal
}

// routeCases decodes and routes WAL, in which a message with the prefix "case" names the events after it. It returns the records by case.
func routeCases(w *world.World, wal [][]byte, wanted func(name string) bool) map[string]*kgo.Record {
	w.T.Helper()
	cfg := w.Wiring().DecodeConfig()
	cfg.Timeline = func(event.LSN) uint32 { return 1 }
	decoder, router, records, name := decode.NewDecoder(cfg), route.New(w.Open().RouteConfig()), map[string]*kgo.Record{}, ""
	for _, data := range wal {
		if _, content, ok := bytes.Cut(data, []byte("case\x00")); ok && data[0] == 'M' {
			name = string(content[4:])
			continue
		}
		c, err := decoder.Decode(data)
		if !wanted(name) || err == nil && c.Kind != decode.Row && c.Kind != decode.Message {
			continue
		}
		var m route.Message
		if err == nil {
			err = router.Fill(w.T.Context(), &m, &c.Event)
		}
		if err != nil || records[name] != nil {
			w.T.Fatalf("%s: a second record, or %v", name, err)
		}
		r := &kgo.Record{}
		kafkasink.SetRecord(r, &m, nil)
		r.Partition, r.Timestamp, records[name] = partitionOf(r), m.Time, r
	}
	return records
}

func beginCase(w *world.World, name string) {
	w.Exec("SELECT pg_logical_emit_message(true, 'case', $1::text)", name)
}

func TestDebeziumGoldenRows(t *testing.T) {
	world.Parallel(t)
	w, presets, written := goldenWorld(t, world.Newest(t)), map[string]map[string]goldenLine{}, map[string]bool{}
	files, _ := filepath.Glob("testdata/debezium/*.properties")
	for _, file := range files {
		presets[strings.TrimSuffix(filepath.Base(file), ".properties")] = map[string]goldenLine{}
	}
	for _, l := range goldenLines(t) {
		presets[l.Preset][l.Case] = l
		if written[l.Case] {
			continue
		}
		sql := l.sql()
		written[l.Case] = true
		if l.Then != "" {
			beginCase(w, "")
			w.Exec(sql)
			sql = l.Then
		}
		beginCase(w, l.Case)
		w.Exec(sql)
	}
	wal, counts := pendingWAL(w), map[string]int{}
	for preset, lines := range presets {
		if _, err := imports(w, preset); (err != nil) != strings.HasPrefix(preset, "cloudevents") {
			t.Fatalf("import of %s: %v", preset, err)
		} else if err != nil {
			counts["no equivalent"] += len(lines)
			continue
		}
		records := routeCases(w, wal, func(name string) bool { return lines[name].Case != "" })
		for name, l := range lines {
			counts[l.check(w, records[name])]++
		}
	}
	const want = "map[NULL for a default:11 a message outside of a transaction:1 data that Debezium loses:26 equal:654 no equivalent:14 unstable order:4]"
	t.Log(len(presets), "presets:", counts)
	if fmt.Sprint(counts) != want {
		t.Errorf("got %v, want %s", counts, want)
	}
}

// check compares walferry's record with the line, and says how it differs from Debezium's.
func (l goldenLine) check(w *world.World, got *kgo.Record) string {
	if got != nil { // the presets have a pattern, so a serial id gets this header
		got.Headers = slices.DeleteFunc(got.Headers, func(h kgo.RecordHeader) bool { return h.Key == "walferry-table" })
	}
	want, reason := l.wanted(w)
	if l.show(got) != l.show(want) {
		w.T.Errorf("%s, %s:\n got %s\nwant %s", l.Preset, l.Case, l.show(got), l.show(want))
		return "wrong"
	}
	if got != nil {
		at, tolerance := time.Now(), time.Hour
		if column := l.Row[l.Record.Timestamp]; column != nil {
			at, _ = time.Parse(time.DateTime, *column)
			tolerance = time.Millisecond
		}
		if got.Timestamp.Sub(at).Abs() >= tolerance {
			w.T.Errorf("%s, %s: the time is %s, want %s", l.Preset, l.Case, got.Timestamp, at)
		}
	}
	switch {
	case l.show(want) != l.show(l.recorded()):
		return reason
	case got != nil && !bytes.Equal(got.Value, want.Value):
		return "unstable order"
	}
	return "equal"
}
