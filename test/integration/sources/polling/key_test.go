package polling

import (
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// configNew runs `walferry config new` for a table, and makes its file use the world's broker and names. It returns what the command has printed.
func (w *world) configNew(table, flags string, says ...string) string {
	w.T.Helper()
	p := w.Start(strings.Fields("config new --dsn " + w.DSN + " --topic " + w.Name + " --table " + table + " " + flags)...)
	p.Exit(0, says...)
	w.edit(`slot: \w+`, "slot: "+w.Name)
	w.edit(`(?s)(    retain:.*)?kafka:.*`, strings.ReplaceAll(w.sink, "$NAME", w.Name)+"\nadmin: {listen: '$${SITE_ADMIN}'}\n")
	return p.Output()
}

func (w *world) expectKeys(want ...string) {
	w.T.Helper()
	var got []string
	for _, r := range w.awaitCount(len(want)) {
		got = append(got, r.Key)
	}
	if !slices.Equal(got, want) {
		w.T.Fatalf("got the keys %q, want %q", got, want)
	}
}

const byteaKeys = `CREATE DOMAIN bytes AS bytea;
	CREATE TABLE "DomainEvent" (id bigserial PRIMARY KEY, key bytes, payload text, type text DEFAULT 'T', sent_at timestamptz);
	INSERT INTO "DomainEvent" (key, payload) VALUES ('order-1', '1');`

func TestAByteaKeyIsItsBytes(t *testing.T) {
	t.Parallel()
	for source, init := range map[string]string{"poll": "init", "wal": "init --backfill"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			w := toKafka(site.New(t))
			w.Exec(byteaKeys)
			w.configNew("DomainEvent", "--source "+source)
			w.Do(0, init)
			bridge := w.run()
			w.Exec(`INSERT INTO "DomainEvent" (key, payload) VALUES ('\x00ff', '2'), ('', '3'), (NULL, '4')`)
			keys := []string{"order-1", "\x00\xff", "", ""}
			w.expectKeys(keys...)
			w.Do(0, "reconcile")
			w.Do(0, "find 1", "order-1")
			w.Do(0, "find 2 --json", `"\\x00ff"`)
			w.Do(0, `tail --since 1h --count 1 --key \x00ff`, "id=2")
			w.Do(0, `tail --since 1h --count 1 --json --key \x`, `"key":""`, `"id":"3"`)
			w.Do(0, "replay --from-table --in-place")
			keys = slices.Repeat(keys, 2)
			w.expectKeys(keys...)
			if source == "wal" {
				bridge.Stop()
				w.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", w.Name)
				w.Exec("SELECT pg_drop_replication_slot($1)", w.Name)
				w.Exec(`INSERT INTO "DomainEvent" (key, payload) VALUES ('order-5', '5')`)
				w.Do(0, "recover")
				w.expectKeys(append(keys, "order-5")...)
			}
		})
	}
}

func TestAByteaKeyInACloudEventOnJetStream(t *testing.T) {
	t.Parallel()
	w := toJetStream(site.New(t))
	w.Exec(byteaKeys + `INSERT INTO "DomainEvent" (key, payload) VALUES ('\x00ff', '2')`)
	w.configNew(`"DomainEvent"`, "--source poll")
	w.edit(`(?m)^        topic:`, "        format: cloudevents_binary\n        topic:")
	w.Do(0, "init")
	w.run()
	var got []string
	for _, r := range w.awaitCount(2) {
		got = append(got, r.Headers["walferry-key"], r.Headers["ce-subject"])
	}
	if want := []string{"order-1", "order-1", "%00%FF", ""}; !slices.Equal(got, want) {
		t.Errorf("got keys and subjects %q, want %q", got, want)
	}
	w.Do(0, "reconcile")
}

func TestAFileWithoutTheOptionKeepsItsByteaKeys(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(byteaKeys)
	w.configure("table: DomainEvent, columns: {aggregatetype: '', aggregateid: key}, progress: {by: timestamp}").Do(0, "init", "set outbox.bytea_key: bytes")
	w.run()
	w.expectKeys(`\x6f726465722d31`)
}
