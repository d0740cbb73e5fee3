package config

import (
	"strings"
	"testing"
)

func TestState(t *testing.T) {
	const (
		file   = "sink: {file: events.ndjson}\n"
		stored = "state: {store: postgres}\n"
		plain  = "outbox: [{table: outbox}]"
		all    = "retain: {max_bytes: 1GiB}, outbox: [{table: '*.outbox', on_poison: dead_letter, park_keys: true}]"
	)
	for _, test := range []struct{ name, database, rest, want string }{
		{"all that needs state", all, file + stored, ""},
		{"another server", all, file + "state: {store: postgres, dsn: 'postgres://127.0.0.1/state'}", ""},
		{"no store", all, file, "on_poison must be halt without state.store"},
		{"Kafka", all, stored + "kafka: {brokers: '127.0.0.1:9092'}", ""},
		{"Kafka, exactly once", plain, stored + "kafka: {brokers: '127.0.0.1:9092'}\ndelivery: exactly_once", "must be at_least_once with state.store"},
		{"Kafka, and a topic too", plain, stored + "kafka: {brokers: '127.0.0.1:9092'}\ncheckpoint: {topic: t}", "must be left out with state.store"},
		{"standard output", plain, stored + "sink: {file: '-'}", "count them as delivered"},
		{"standard output by its path", plain, stored + "sink: {file: /dev/stdout}", "count them as delivered"},
		{"a DSN alone", plain, file + "state: {dsn: 'postgres://127.0.0.1/state'}", "state.store is required"},
		{"two DSNs", plain, file + "state: {store: postgres, dsn: a=b, dsn_file: f}", "state.dsn_file must not be set together"},
		{"a missing file", plain, file + "state: {store: postgres, dsn_file: missing}", "state.dsn_file names a file that cannot be read"},
		{"a password alone", plain, file + "state: {store: postgres, password_file: f}", "needs state.dsn"},
		{"an interval", plain, file + stored + "checkpoint: {interval: 1ms}", "checkpoint.interval must be from"},
		{"exactly once", plain, file + stored + "delivery: exactly_once", "cannot commit events and checkpoints together"},
		{"a pattern for its tables", "outbox: [{table: '*.*_letters'}]", file + stored, "must not match walferry_state.dead_letters"},
	} {
		t.Run(test.name, func(t *testing.T) {
			text := "databases: [{name: shop, dsn: 'postgres://127.0.0.1/shop', slot: s, publication: p, " + test.database + "}]\n" + test.rest
			c, err := Parse("w.yaml", []byte(text), func(string) (string, bool) { return "", false })
			if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Fatalf("got %v, want %q", err, test.want)
			}
			if err == nil && len(c.Warnings()) > 0 {
				t.Errorf("warnings: %q", c.Warnings())
			}
		})
	}
}
