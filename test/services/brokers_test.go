package services

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// oddRows have what brokers cannot carry as it is: text outside ASCII, blanks at the ends, NULL, an empty payload, no key, and a payload
// that becomes a claim check.
const oddRows, oddRowCount = `INSERT INTO %s VALUES
	('plain-ü', 'order', 'müller', 'Geändert', '{"total": 5}', 2, ' Köln 100%% '),
	('2', 'order', '42', 'Deleted', NULL, 1, 'a%%20b'),
	('3', 'order', '', 'Emptied', '', 1, NULL),
	('4', 'order', NULL, 'Keyless', '{}', 1, 't'),
	('5-ü', 'order', 'müller', 'Large', '"' || repeat('x', 40000) || '"', 3, 't')`, 5

// TOPIC stands for the topic of the format.
var brokerFormats = func() map[string]string {
	const headers, columns = "headers: {eventType: type, version: version, tenant: tenant}", "headers: {tenant: tenant}, columns: {version: version}, format: "
	debezium := func(place, more string) string {
		return fmt.Sprintf("debezium: {topic.prefix: p, route.topic.replacement: TOPIC, "+
			"table.fields.additional.placement: 'type:%s:eventType,version:%[1]s,tenant:%[1]s', %s}", place, more)
	}
	all := map[string]string{
		"debezium":            debezium("header", ""),
		"debezium_fields":     debezium("envelope", ""),
		"debezium_server":     debezium("header", "runtime: server"),
		"debezium_schemaless": debezium("header", "key.converter: json, value.converter: json, header.converter: json"),
		"debezium_string":     debezium("header", "key.converter: string, value.converter: string"),
	}
	for name, options := range map[string]string{
		"payload": headers, "timestamp": headers + ", columns: {timestamp: written}",
		"content_type": "headers: {eventType: type, content-type: media}",
		"media_type":   headers + ", content_type: application/json",
		"envelope":     columns + "envelope", "binary": columns + "cloudevents_binary", "structured": columns + "cloudevents_structured",
	} {
		all[name] = options + ", allow_null_key: true, topic: TOPIC"
	}
	return all
}()

// comparison has two bridges that read the same rows, from a table for each format. One publishes to Kafka.
type comparison struct {
	db             *database
	toKafka, other *walferry
}

// newComparison takes the keys below sink for the other bridge. Its topics are DATABASE.FORMAT.
func newComparison(t *testing.T, sink string) *comparison {
	t.Helper()
	db := newDatabase(t, newest, "")
	var tables []string
	for name, options := range brokerFormats {
		db.exec("CREATE TABLE t_" + name + ` (id text PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text, version int, tenant text,
			written timestamptz DEFAULT now() - interval '1 minute', media text DEFAULT 'application/json')`)
		tables = append(tables, fmt.Sprintf("{table: t_%s, on_poison_kind: {too_large: claim_check}, %s}", name, strings.Replace(options, "TOPIC", "$."+name, 1)))
	}
	sources, twin := "outbox: ["+strings.Join(tables, ", ")+"]", *db
	twin.name += "k"
	return &comparison{db, twin.init(sources, "max_record: 16KiB"), db.initWith(sources, "sink: {max_record: 16KiB, "+sink+"}, state: {store: postgres}")}
}

// publish writes the rows, and returns the messages that a consumer of the other broker gets.
func (c *comparison) publish(s *subscription, topics string) (consumed []event.Message) {
	handled := make(chan event.Message, oddRowCount*len(brokerFormats))
	cfg := subscribe.Config{Group: "billing", Topics: []string{topics}}
	s.run(s.consumer(cfg, func(_ context.Context, m event.Message) error { handled <- m; return nil })).awaitReady(true)
	for name := range brokerFormats {
		c.db.exec(fmt.Sprintf(oddRows, "t_"+name))
	}
	c.toKafka.publish()
	c.other.publish()
	eventually(s.t, "all are handled", func() bool { return len(handled) == cap(handled) })
	for range cap(handled) {
		consumed = append(consumed, <-handled)
	}
	return consumed
}

// shown prints the events of messages in sorted lines, without the name of the bridge. Of bare ones, it leaves out the headers of the transport.
func (c *comparison) shown(t *testing.T, messages []event.Message, bare bool) (lines []string) {
	t.Helper()
	for _, m := range messages {
		e, err := event.Read(m)
		must(t, err)
		maps.DeleteFunc(e.Headers, func(name, _ string) bool {
			_, sent := m.Headers[name]
			_, kept := event.Normalize(m).Headers[name]
			return bare && (sent && !kept || name == "content-type") || name == "__debezium.context.runId"
		})
		equal(t, e.Topic+" "+e.ID+" is a claim check", e.ClaimCheck != nil, e.Type == "Large")
		line := fmt.Sprintf("%s id %q key %q %v type %q version %q tombstone %v claim check %v data %q time %s headers %q",
			e.Topic, e.ID, e.Key, e.Key != nil, e.Type, e.Version, e.Tombstone, e.ClaimCheck, e.Data, e.Time.UTC().Format(time.RFC3339Nano), e.Headers)
		lines = append(lines, strings.NewReplacer(c.toKafka.db.name, "DB", c.db.name, "DB").Replace(line))
	}
	slices.Sort(lines)
	return lines
}

// equalToKafka compares Kafka's events with those of a consumer, and with those of the broker's bare client.
func (c *comparison) equalToKafka(t *testing.T, consumed, bare []event.Message) {
	t.Helper()
	var records []event.Message
	for name := range brokerFormats {
		for _, r := range c.db.records(c.toKafka.db.name + "." + name) {
			records = append(records, consume.Message(r))
		}
	}
	for isBare, messages := range map[bool][]event.Message{false: consumed, true: bare} {
		got, want := c.shown(t, messages, isBare), c.shown(t, records, isBare)
		if n := oddRowCount * len(brokerFormats); len(got) != n || len(want) != n {
			t.Fatalf("got %d messages and %d records, want %d", len(got), len(want), n)
		}
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("with the bare client: %v\ngot  %s\nwant %s", isBare, got[i], want[i])
			}
		}
	}
}

func TestSameEventsFromJetStream(t *testing.T) {
	j, s := onJetStream(t)
	c := newComparison(t, "nats: {url: '"+j.cluster.URL()+"'}")
	consumed := c.publish(s, c.db.name+".>")
	stream, err := j.js.Stream(t.Context(), "walferry")
	must(t, err)
	var bare []event.Message
	for i := range stream.CachedInfo().State.LastSeq {
		m, err := stream.GetMsg(t.Context(), i+1)
		must(t, err)
		bare = append(bare, event.Message{Topic: m.Subject, Value: m.Data, Headers: event.Headers(m.Header)})
	}
	c.equalToKafka(t, consumed, bare)
}
