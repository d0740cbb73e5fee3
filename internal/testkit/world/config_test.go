package world

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

func TestEachOptionReachesTheBinary(t *testing.T) {
	for _, text := range []string{`
databases:
  - name: shop
    dsn: postgres://walferry:secret@db/shop
    slot: s
    publication: p
    drain_timeout: 0s
    catch_up: auto
    retain: {max_bytes: 1GiB}
    ignore: {tables: [a.b]}
    outbox: [{table: outbox, columns: {payload: body}, headers: {kind: type}, on_poison: dead_letter}, {table: '*.events'}]
    messages: [{prefix: a}, {prefix: b, topic: t}]
  - {name: polled, dsn: 'postgres://db/other', source: poll, outbox: [{table: outbox, progress: {by: status}}]}
kafka: {brokers: 'a:1,b:2', linger: 0s, topics: {create: false}, sasl: {mechanism: PLAIN, username: u, password: secret}}
checkpoint: {interval: 200ms}`, `
databases: [{name: shop, dsn: 'postgres://db/shop', slot: s, publication: p, outbox: [{table: outbox}], messages: {prefix: ''}}]
sink: {file: events, max_record: 1KiB}
state: {store: postgres}`} {
		w := &World{T: t, Cfg: ParseConfig(t, text+"\nadmin: {listen: ''}\nlog: {format: json}")}
		written, err := os.ReadFile(w.ConfigFile(""))
		if err != nil {
			t.Fatal(err)
		}
		if keys := config.Changed(*w.Cfg, *ParseConfig(t, string(written))); len(keys) > 0 {
			t.Errorf("%s differ in\n%s", keys, written)
		}
	}
}
