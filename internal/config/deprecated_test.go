package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTypeHeaderIsAnAlias(t *testing.T) {
	hermetic(t)
	for options, want := range map[string]string{
		`type_header: ""`: "map[] []",
		`type_header: h`:  `is deprecated: write headers: {"h": "type"}`,
		`type_header: h, columns: {type: kind}, headers: {a: b}`: "map[a:b h:kind]",
		`type_header: h, headers: {h: type}`:                     "map[h:type]",
		`type_header: h, columns: {type: ""}`:                    "has no effect",
		`type_header: h, headers: {h: other}`:                    "type_header must not name a header",
		`type_header: id`:                                        `type_header must not be "id"`,
		`type_header: walferry-position`:                         "type_header must not be the same",
		`type_header: h, debezium: {route.by.field: a}`:          "type_header must not be set together",
	} {
		text := "kafka: {brokers: ['127.0.0.1:9092']}\ndatabases: [{name: a, dsn: 'host=127.0.0.1', slot: s, publication: p, outbox: [{table: t, " + options + "}]}]"
		cfg, err := Parse("walferry.yaml", []byte(text), noEnv)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(cfg.Databases[0].Outbox[0].Headers, cfg.Warnings())
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", options, got, want)
		}
	}
}
