//go:build speed

package volume

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// previous is version 0.10.0.
const previous = "da4b2144"

// A shape is a kind of payload. Its SQL gives the member "body", which is the same in all rows.
type shape struct {
	name string
	rows int
	sql  string
}

const orderLines = `SELECT jsonb_agg(jsonb_build_object('sku', 'SKU-' || n * 37, 'name', 'Article number ' || n,
	'quantity', n % 7, 'price', n * 13.95, 'gift', false, 'note', null)) FROM generate_series`

var (
	smallOrder = shape{"small", 100_000, orderLines + "(1, 2) n"}
	largeOrder = shape{"5 KB of objects", 20_000, orderLines + "(1, 45) n"}
	manyFields = shape{"5 KB of fields", 20_000, "SELECT jsonb_object_agg('field_' || n, 'v' || n * 7919) FROM generate_series(1, 210) n"}
	longText   = shape{"5 KB of text", 20_000, "SELECT to_jsonb(string_agg(md5(n::text), ' größe ')) FROM generate_series(1, 122) n"}
)

func (s shape) times(n int) shape {
	s.rows *= n
	return s
}

// plainStorage spares Postgres the compression of payloads.
const plainStorage = "; ALTER TABLE outbox ALTER payload SET STORAGE PLAIN"

// fillWith inserts the rows of a shape, in transactions of 100.
func (s shop) fillWith(of shape) {
	const insert = `INSERT INTO outbox (aggregateid, type, payload)
		SELECT i % 10000, 'placed', ('{"id": ' || i || ', "body": ' || $2 || '}')::json FROM generate_series($1::int, $1 + 99) i`
	body := s.Query(of.sql)
	conn := s.Connect()
	for first := 0; first < of.rows; first += 100 {
		_, err := conn.Exec(s.T.Context(), insert, first, body)
		s.Check(err)
	}
}

// An option is a way to publish a backlog.
type option struct {
	name, table, debezium, kafka string
	against                      string // the name of an earlier option to compare with, if any
	toFile                       bool
}

// backlog is a slot with rows that are published again and again, from copies of the slot.
type backlog struct {
	shop
	shape
	until  string
	copies int
	start  float64 // the CPU time of a run without events, in microseconds
}

func newBacklog(t *testing.T, of shape) *backlog {
	s := shop{&site.Deployment{Site: site.On(t, site.PostgresOf(t, "18", servers.PostgresOptions{}))}}
	s.Exec(shopTable + plainStorage + "; CREATE PUBLICATION p FOR TABLE outbox WITH (publish = 'insert')")
	s.Exec("SELECT pg_create_logical_replication_slot('backlog', 'pgoutput')")
	s.fillWith(of)
	s.Exec("SELECT pg_create_logical_replication_slot('empty', 'pgoutput')")
	s.Exec("CREATE TABLE unrelated ()")
	b := &backlog{shop: s, shape: of, until: s.Query("SELECT pg_current_wal_lsn()")}
	b.start = b.drain(site.Binary(t), "empty", option{})
	return b
}

// microseconds returns the CPU time of a process, which must succeed.
func microseconds(p *site.Process) float64 {
	p.T.Helper()
	p.Exit(0)
	return float64((p.Cmd.ProcessState.UserTime() + p.Cmd.ProcessState.SystemTime()).Microseconds())
}

// latest returns the name of the latest copy, which is also that of its topic or file.
func (b *backlog) latest() string { return fmt.Sprint(b.Name, "_", b.copies) }

// drain publishes a copy of a slot, and returns the CPU time in microseconds.
func (b *backlog) drain(binary, slot string, o option) float64 {
	b.copies++
	name := b.latest()
	b.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", slot, name)
	destination := fmt.Sprintf("kafka: {brokers: '%s', %s}", strings.Join(site.Kafka(b.T), ","), o.kafka)
	if o.toFile {
		destination = "sink: {file: " + name + ".jsonl}"
	}
	table := fmt.Sprintf("topic: %s, %s", name, o.table)
	if o.debezium != "" {
		table = fmt.Sprintf("debezium: {topic.prefix: a, route.topic.replacement: %s, %s}", name, o.debezium)
	}
	const file = "databases: [{name: %s, dsn: '$DSN', slot: %[1]s, publication: p, outbox: [{table: outbox, %s}]}]\n%s"
	b.Configure(fmt.Sprintf(file, name, table, destination))
	b.Binary = binary
	return microseconds(b.Run("--until-lsn", b.until, "--adopt-slot"))
}

// cost returns walferry's CPU time for an event in microseconds, without that of the start.
func (b *backlog) cost(binary string, o option) float64 {
	took := b.drain(binary, "backlog", o) - b.start
	b.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE starts_with(slot_name, $1) AND NOT active", b.Name)
	if o.toFile {
		b.Check(os.Remove(b.Dir + "/" + b.latest() + ".jsonl"))
	} else {
		_, err := b.kafkaAdmin().DeleteTopic(b.T.Context(), b.latest())
		b.Check(err)
	}
	return took / float64(b.rows)
}

// compare measures options in interleaved rounds. Their limit is the record without any option.
func (b *backlog) compare(release string, options ...option) {
	today := site.Binary(b.T)
	b.cost(today, option{}) // a new Kafka is slow
	samples := site.Samples{}
	for range *pairs {
		limit := b.cost(today, option{})
		samples.Add("no option, µs an event", limit)
		costs := map[string]float64{}
		for _, o := range options {
			now := b.cost(today, o)
			costs[o.name] = now
			if o.against != "" {
				samples.Add(o.name+" × "+o.against, now/costs[o.against])
			}
			samples.Add(o.name+", µs an event", now)
			samples.Add(o.name+" × no option", now/limit)
			if release != "" {
				before := b.cost(release, o)
				samples.Add(o.name+" × no option, with "+previous, before/limit)
				samples.Add(o.name+" × "+previous, now/before)
			}
		}
	}
	samples.Log(b.T)
}

const asJSON = "key.converter: json, value.converter: json"

func TestCostOfExpanding(t *testing.T) {
	release := site.Release(t, previous)
	for _, of := range []shape{largeOrder, manyFields, longText, smallOrder} {
		t.Run(of.name, func(t *testing.T) {
			newBacklog(t, of).compare(release,
				option{name: "not expanded", debezium: asJSON},
				option{name: "expanded", against: "not expanded", debezium: asJSON + ", table.expand.json.payload: true"})
		})
	}
}

func TestCostOfOptions(t *testing.T) {
	for _, of := range []shape{smallOrder, largeOrder} {
		t.Run(of.name, func(t *testing.T) {
			newBacklog(t, of).compare("",
				option{name: "envelope", table: "format: envelope"},
				option{name: "cloudevents_binary", table: "format: cloudevents_binary"},
				option{name: "cloudevents_structured", table: "format: cloudevents_structured"},
				option{name: "gzip", kafka: "compression: gzip"},
				option{name: "snappy", kafka: "compression: snappy"},
				option{name: "lz4", kafka: "compression: lz4"},
				option{name: "zstd", kafka: "compression: zstd"},
				option{name: "file", toFile: true})
		})
	}
}
