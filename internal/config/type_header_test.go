package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTypeHeaderIsRefusedUnlessItIsEmpty(t *testing.T) {
	hermetic(t)
	for options, want := range map[string]string{
		`type_header: ""`: "map[] []",
		`type_header: h`:  `type_header is no longer an option: replace it with headers: {"h": "type"}`,
		`type_header: h, columns: {type: kind}, headers: {a: b}`: `headers: {"h": "kind"}, beside any other headers`,
		`type_header: h, headers: {h: type}`:                     "type_header is no longer an option: remove it",
		`type_header: h, columns: {type: ""}`:                    "remove it",
		`type_header: h, debezium: {route.by.field: a}`:          "remove it",
		`type_header: "", type_header: ""`:                       `duplicate key "type_header"`,
		`columns: {type_header: ""}`:                             `unknown key "type_header"`,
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
