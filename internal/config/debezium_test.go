package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

func TestDebeziumBlock(t *testing.T) {
	for _, c := range []struct{ block, beside, want string }{
		{`route.topic.replacement: "${STAGE}.${routedByValue}"`, "", "topic prod.{aggregatetype} key aggregateid"},
		{"table.field.event.payload.id: old", ", columns: {tracecontext: span}", "key old"},
		{"table.field.event.payload.id: old, table.field.event.key: new", "", "key new"},
		{`route.topic.replacement: "${typo}"`, "", "needs the environment variable typo"},
		{"route.topic.replacement: a$2", "", "and groups of route.topic.regex"},
		{`route.topic.regex: "(?!a)"`, "", "without lookaround"},
		{"route.by.feld: a", "", `did you mean "route.by.field"?`},
		{"value.converter: avro", "", "value.converter must be one of"},
		{"value.converter: binary, debezium.expand.json.payload: true", "", "must not be binary"},
		{`table.fields.additional.placement: "a:body"`, "", "header, envelope or partition"},
		{`table.fields.additional.placement: "a:envelope:payload"`, "", "the same name"},
		{`table.fields.additional.placement: "a:header:walferry-source"`, "", "of walferry's own"},
		{"runtime: server", ", format: envelope", "format must not be set together with debezium"},
		{"runtime: server", ", schema: {type: avro}", "schema must not be set together with debezium"},
		{"runtime: server", ", bytea_key: bytes", "bytea_key must not be set together with debezium"},
		{"runtime: server", ", topic: a", "topic must not be set together with debezium"},
		{"runtime: server", ", columns: {id: a}", "columns.id must not be set together with debezium"},
	} {
		text := fmt.Sprintf(`{kafka: {brokers: ["b:1"]}, databases: [{name: a, dsn: host=a, slot: a, publication: a,
  outbox: [{table: t, debezium: {topic.prefix: a, %s}%s}]}]}`, c.block, c.beside)
		cfg, err := config.Parse("file", []byte(text), func(name string) (string, bool) { return "prod", name != "typo" })
		got := fmt.Sprint(err)
		if err == nil {
			outbox := cfg.Databases[0].Outbox[0]
			got = "topic " + outbox.Topic + " key " + outbox.Columns[decode.RoleAggregateID]
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s%s: got %s, want %s", c.block, c.beside, got, c.want)
		}
	}
}
