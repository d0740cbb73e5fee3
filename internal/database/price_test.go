package database

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/route"
)

// BenchmarkOptions decodes and routes one row with each option.
func BenchmarkOptions(b *testing.B) {
	registry := srfake.New()
	defer registry.Close()
	registry.SeedSchema("outbox.event.order-value", 1, 1, sr.Schema{Schema: `"string"`})
	payload := `{"note": "` + strings.Repeat("x", 107) + `", "items": [{"sku": "SKU-17", "quantity": 3}], "amount": 1271.25, "currency": "EUR", "customer": "customer-20", "order_id": 1017}`
	const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	relation := pgoutput.Relation{ID: 1, Namespace: "public", Name: "outbox"}
	var row []pgoutput.Value
	for _, c := range []struct {
		name  string
		oid   uint32
		value string
	}{
		{"id", 2950, "0199c2b0-7c2e-7000-8000-000000000001"},
		{"aggregatetype", 25, "order"},
		{"aggregateid", 25, "42"},
		{"type", 25, "OrderPlaced"},
		{"payload", 114, payload},
		{"bytes", 17, fmt.Sprintf(`\x%x`, payload)},
		{"shard", 23, "3"},
		{"at", 1184, "2026-03-01 10:15:30.5+00"},
		{"meta", 114, `{"tenant": "acme", "attempt": 2, "traceparent": "` + trace + `"}`},
		{"trace", 25, "#now\ntraceparent=" + trace + "\n"},
	} {
		relation.Columns, row = append(relation.Columns, pgoutput.Column{Name: c.name, TypeOID: c.oid, TypeMod: -1}), append(row, pgoutput.Text(c.value))
	}
	for name, options := range map[string]string{
		"none":                   "",
		"template":               "topic: '{table.schema}.{aggregatetype}.{type}', allowed_topics: ['public.*']",
		"header":                 "headers: {eventType: type}",
		"partition":              "columns: {partition: shard}",
		"timestamp":              "columns: {timestamp: at}",
		"tombstones":             "tombstones: on_empty",
		"policies":               "on_poison_kind: {too_large: claim_check, invalid: dead_letter}",
		"json_headers":           "columns: {headers: meta}",
		"trace_json":             "columns: {tracecontext: meta}",
		"trace_properties":       "columns: {tracecontext: trace}",
		"envelope":               "format: envelope",
		"cloudevents_binary":     "format: cloudevents_binary",
		"cloudevents_structured": "format: cloudevents_structured",
		"bytea":                  "columns: {payload: bytes}",
		"avro":                   "columns: {payload: bytes}, schema: {type: avro, version: 1}",
		"debezium_string":        "debezium: {topic.prefix: a, key.converter: string, value.converter: string}",
		"debezium_json":          "debezium: {topic.prefix: a, key.converter: json, value.converter: json}",
		"debezium_json_schema":   "debezium: {topic.prefix: a}",
		"debezium_expanded":      "debezium: {topic.prefix: a, key.converter: json, value.converter: json, table.expand.json.payload: true}",
	} {
		b.Run(name, func(b *testing.B) {
			cfg, err := config.Parse(name, fmt.Appendf(nil, "databases: [{name: a, dsn: host=a, slot: a, publication: a, outbox: [{table: outbox, %s}]}]\n"+
				"kafka: {brokers: 'a:1', schema_registry: {url: %q}}", options, registry.URL()), os.LookupEnv)
			if err != nil {
				b.Fatal(err)
			}
			o := Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Checkpoint: cfg.Checkpoint}
			o.Offline = name != "avro" // there is no catalog, which would be asked once
			decoder, router := decode.NewDecoder(o.DecodeConfig()), route.New(DB{Settings: o}.RouteConfig())
			_, _ = decoder.Decode(pgoutput.AppendBegin(nil, 0x15A1DB3, time.Now(), 1)) // after an error, the row fails too
			_, _ = decoder.Decode(pgoutput.AppendRelation(nil, relation))
			for ctx, m, insert := b.Context(), new(route.Message), pgoutput.AppendInsert(nil, 1, row); b.Loop(); {
				c, err := decoder.Decode(insert)
				if err == nil {
					err = router.Fill(ctx, m, &c.Event)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
