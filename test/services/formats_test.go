package services

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
)

// trip is one way from outbox.Write to a typed handler.
type trip struct {
	options string // of the source
	payload string // json, text (with JSON), message (the same in a logical message), protobuf or avro
	format  event.Format
}

func trips() map[string]trip {
	const headers, version = "headers: {eventType: type, version: version}", "columns: {version: version}, format: "
	debezium := func(place, more string) string {
		return fmt.Sprintf("debezium: {topic.prefix: p, route.topic.replacement: TOPIC, "+
			"table.fields.additional.placement: 'type:%s:eventType,version:%[1]s', %s}", place, more)
	}
	const schemaless, expand = "key.converter: json, value.converter: json, ", "table.expand.json.payload: true"
	all := map[string]trip{
		"registry_protobuf":        {options: headers + ", schema: {type: protobuf, version: 2, subject: protobuf, message: Total}", payload: "protobuf"},
		"registry_avro":            {options: version + "cloudevents_binary, schema: {type: avro, subject: avro}", payload: "avro"},
		"debezium_expanded":        {options: debezium("header", expand), payload: "json"},
		"debezium_expanded_fields": {options: debezium("envelope", expand), payload: "json"},
		"debezium_string":          {options: debezium("header", "key.converter: string, value.converter: string"), payload: "json"},
		"debezium_binary":          {options: debezium("header", "key.converter: string, value.converter: binary"), payload: "protobuf"},
		"debezium_schema_version": {options: "debezium: {topic.prefix: p, route.topic.replacement: TOPIC, table.field.event.schema.version: version, " +
			"table.fields.additional.placement: 'type:envelope:eventType'}", payload: "json"},
		"debezium_server_fields": {options: debezium("envelope", "runtime: server"), payload: "json"},
	}
	for _, payload := range []string{"json", "text", "message", "protobuf"} {
		all["payload_"+payload] = trip{options: headers, payload: payload}
		for _, format := range []string{"envelope", "cloudevents_binary", "cloudevents_structured"} {
			all[format+"_"+payload] = trip{options: version + format, payload: payload}
		}
	}
	for _, payload := range []string{"json", "protobuf"} {
		all["debezium_"+payload] = trip{options: debezium("header", ""), payload: payload}
		all["debezium_server_"+payload] = trip{options: debezium("header", "runtime: server"), payload: payload}
		all["debezium_fields_"+payload] = trip{options: debezium("envelope", ""), payload: payload}
		all["debezium_schemaless_"+payload] = trip{options: debezium("header", schemaless+"header.converter: json"), payload: payload}
		all["debezium_bare_"+payload] = trip{debezium("header", schemaless+"extended.headers.enabled: false"), payload, event.DebeziumJSON}
		all["debezium_bare_fields_"+payload] = trip{debezium("envelope", schemaless+expand), payload, event.DebeziumEnvelope}
	}
	return all
}

// registry answers the bridge's question for a schema. `make test-all PART=interop` tests the bridge with a real one.
func registry(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/versions") {
			fmt.Fprint(w, "[1, 2]")
			return
		}
		answer := map[string]any{"id": 9, "version": 2, "schema": `"long"`}
		if strings.Contains(r.URL.Path, "protobuf") {
			answer["schemaType"], answer["schema"] = "PROTOBUF", `syntax = "proto3"; message Other {} message Total { int64 value = 1; }`
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// typed returns a handler that decodes the total of an order.
func (c trip) typed(got func(event.Event, int64) error) subscribe.EventHandler {
	switch c.payload {
	case "protobuf":
		return subscribe.Protobuf(proto.Unmarshal, func(_ context.Context, e event.Event, total *wrapperspb.Int64Value) error { return got(e, total.Value) })
	case "avro":
		return subscribe.Decode(func(e event.Event) (int64, error) {
			_, data, err := e.Avro()
			if e.Headers["walferry-claim-check"] != "" {
				data, err = e.Binary()
			}
			total, _ := binary.Varint(data)
			return total, err
		}, func(_ context.Context, e event.Event, total int64) error { return got(e, total) })
	}
	return subscribe.JSON(func(_ context.Context, e event.Event, order struct{ Total int64 }) error { return got(e, order.Total) })
}

// events returns an event with the total 7, a tombstone, and one with the total 7 that becomes a claim check.
func (c trip) events() []outbox.Event {
	small, padding := `{"total": 7}`, " "
	switch c.payload {
	case "protobuf":
		small, padding = "\x08\x07", "\x08\x07"
	case "avro":
		small = "\x0e"
	}
	events := []outbox.Event{placed(small), placed(""), placed(small + strings.Repeat(padding, 40_000))}
	events[1].Payload = nil
	for i := range events {
		events[i].ID, events[i].Headers = outbox.ID{15: byte(i + 1)}, map[string]string{"version": "2"}
	}
	if c.payload == "message" { // it has no row to refer to
		return events[:2]
	}
	return events
}

// createTrips creates the tables. It returns the configuration of all sources, and their writers.
func createTrips(t *testing.T, db *database, all map[string]trip) (string, map[string]*outbox.Writer) {
	var tables, messages []string
	writers := map[string]*outbox.Writer{}
	for name, c := range all {
		cfg := outbox.Config{Table: name, Headers: []string{"version"}, Text: c.payload == "text", Binary: c.payload == "protobuf" || c.payload == "avro"}
		if !strings.Contains(c.options, "TOPIC") {
			c.options += ", topic: TOPIC"
		}
		options := strings.Replace(c.options, "TOPIC", "$."+name, 1)
		if c.payload == "message" {
			cfg.Table, cfg.MessagePrefix = "", name
			messages = append(messages, fmt.Sprintf("{prefix: %s, %s}", name, options))
		} else {
			tables = append(tables, fmt.Sprintf("{table: %s, on_poison_kind: {too_large: claim_check}, %s}", name, options))
		}
		writers[name] = newWriter(t, cfg)
		db.exec(writers[name].Schema())
	}
	db.exec("ALTER TABLE debezium_schema_version ALTER version TYPE int USING NULL")
	return "outbox: [" + strings.Join(tables, ", ") + "], messages: [" + strings.Join(messages, ", ") + "]", writers
}

// checkTrips compares what the handlers of each topic have noted with the events.
func checkTrips(t *testing.T, db *database, all map[string]trip, seen map[string][]string) {
	for name, c := range all {
		const id = "00000000-0000-0000-0000-00000000000"
		want := []string{id + "1 42 OrderPlaced v2 7 true", id + "2 42 is gone", id + "3 42 OrderPlaced v2 7 true"}[:len(c.events())]
		equal(t, name, strings.Join(seen[db.name+"."+name], "\n"), strings.Join(want, "\n"))
	}
}

func TestRoundTripOfEachFormat(t *testing.T) {
	t.Parallel()
	db, s, all := newDatabase(t, newest, ""), newStream(t, 1), trips()
	pool := newInbox(t, db)
	sources, writers := createTrips(t, db, all)
	bridge := db.init(sources, "max_record: 16KiB", "schema_registry: {url: '"+registry(t)+"'}")
	var mu sync.Mutex
	seen, routers := map[string][]string{}, map[string]*consume.Router{}
	note := func(topic, line string) error {
		mu.Lock()
		defer mu.Unlock()
		seen[topic] = append(seen[topic], line)
		return nil
	}
	for name, c := range all {
		must(t, db.write(writers[name], c.events()...))
		topic := db.name + "." + name
		routers[topic] = &consume.Router{
			Reader: event.Reader{Format: c.format},
			Tombstone: func(_ context.Context, e event.Event) error {
				return note(topic, fmt.Sprintf("%s %s is gone", e.ID, e.Key))
			},
			Resolve: func(ctx context.Context, claim event.ClaimCheck) (payload []byte, err error) {
				equal(t, "database", claim.Database, db.name)
				err = pool.QueryRow(ctx, "SELECT payload FROM "+pgx.Identifier{claim.Schema, claim.Table}.Sanitize()+" WHERE id = $1", claim.ID).Scan(&payload)
				return payload, err
			},
		}
		routers[topic].On("OrderPlaced", c.typed(func(e event.Event, total int64) error {
			return note(topic, fmt.Sprintf("%s %s %s v%s %d %v", e.ID, e.Key, e.Type, e.Version, total, time.Since(e.Time).Abs() < time.Hour))
		}), "2")
	}
	bridge.publish()
	topics := slices.Collect(maps.Keys(routers))
	m := s.start(consume.Config{Topics: topics}, func(ctx context.Context, r *kgo.Record) error {
		if err := routers[r.Topic].Handle(ctx, r); err != nil {
			return note(r.Topic, err.Error())
		}
		return nil
	})
	s.drain(topics...)
	m.stop(t)
	checkTrips(t, db, all, seen)
	t.Log(len(all), "formats")
}
