package services

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// oddRows have what brokers cannot carry as it is: text outside ASCII, blanks at the ends, NULL, and an empty payload.
const oddRows = `INSERT INTO %s VALUES
	('plain-ü', 'order', 'müller', 'Geändert', '{"total": 5}', 2, ' Köln 100%% '),
	('2', 'order', '42', 'Deleted', NULL, 1, 'a%%20b'),
	('3', 'order', '', 'Emptied', '', 1, NULL)`

var brokerFormats = map[string]string{
	"payload":    "headers: {eventType: type, version: version, tenant: tenant}",
	"envelope":   "headers: {tenant: tenant}, columns: {version: version}, format: envelope",
	"binary":     "headers: {tenant: tenant}, columns: {version: version}, format: cloudevents_binary",
	"structured": "headers: {tenant: tenant}, columns: {version: version}, format: cloudevents_structured",
}

// oddDatabase returns a database with a table for each format, and the configuration of these sources.
func oddDatabase(t *testing.T) (db *database, sources string) {
	t.Helper()
	db = newDatabase(t, newest, "")
	var tables []string
	for name, options := range brokerFormats {
		db.exec("CREATE TABLE t_" + name + " (id text PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text, version int, tenant text)")
		tables = append(tables, fmt.Sprintf("{table: t_%s, topic: $.%[1]s, %s}", name, options))
	}
	return db, "outbox: [" + strings.Join(tables, ", ") + "]"
}

func (w *walferry) publishOddRows() {
	for name := range brokerFormats {
		w.db.exec(fmt.Sprintf(oddRows, "t_"+name))
	}
	w.publish()
}

// shown prints an event without what differs between two databases.
func shown(t *testing.T, m event.Message) string {
	t.Helper()
	e, err := event.Read(m)
	must(t, err)
	for _, name := range []string{"walferry-position", "ce_time", "ce_source"} {
		if e.Headers[name] != "" {
			e.Headers[name] = "set"
		}
	}
	// Read leaves the headers of the transport in place.
	maps.DeleteFunc(e.Headers, func(name, _ string) bool {
		_, sent := m.Headers[name]
		_, kept := event.Normalize(m).Headers[name]
		return sent && !kept || name == "content-type"
	})
	_, format, _ := strings.Cut(e.Topic, ".")
	return fmt.Sprintf("%s id %q key %q %v type %q version %q tombstone %v data %q recent %v headers %q",
		format, e.ID, e.Key, e.Key != nil, e.Type, e.Version, e.Tombstone, e.Data, time.Since(e.Time).Abs() < time.Hour, e.Headers)
}

// equalToKafka publishes the same rows to Kafka, and compares the events with those of the messages, which are by format.
func equalToKafka(t *testing.T, readings ...map[string][]event.Message) {
	t.Helper()
	db, sources := oddDatabase(t)
	db.init(sources).publishOddRows()
	for name := range brokerFormats {
		records := db.records(db.name + "." + name)
		for _, messages := range readings {
			if len(records) != 3 || len(messages[name]) != 3 {
				t.Fatalf("%s: got %d records and %d messages, want 3", name, len(records), len(messages[name]))
			}
			for i, r := range records {
				equal(t, name, shown(t, messages[name][i]), shown(t, consume.Message(r)))
			}
		}
	}
}

func TestSameEventsFromJetStream(t *testing.T) {
	t.Parallel()
	cluster, err := servers.NATS(t.Context(), servers.NATSOptions{})
	must(t, err)
	defer cluster.Close()
	db, sources := oddDatabase(t)
	db.initWith(sources, "sink: {nats: {url: '"+cluster.URL()+"'}}").publishOddRows()
	conn, err := nats.Connect(cluster.URL())
	must(t, err)
	defer conn.Close()
	js, err := jetstream.New(conn)
	must(t, err)
	stream, err := js.Stream(t.Context(), "walferry")
	must(t, err)
	messages := map[string][]event.Message{}
	for i := range stream.CachedInfo().State.LastSeq {
		m, err := stream.GetMsg(t.Context(), i+1)
		must(t, err)
		name := strings.TrimPrefix(m.Subject, db.name+".")
		messages[name] = append(messages[name], event.Message{Topic: m.Subject, Time: m.Time, Value: m.Data, Headers: event.Headers(m.Header)})
	}
	equalToKafka(t, messages)
}
