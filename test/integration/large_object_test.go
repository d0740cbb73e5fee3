package integration

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
)

const insertLargeObject = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', lo_from_bytea(0, '{"n":1}'))`

// The hint of the refusal makes a table whose rows can be published.
func TestInitRefusesLargeObjects(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].Headers = map[string]string{"note": "note"} })
		w.exec("CREATE DOMAIN lo AS oid; CREATE TABLE outbox (id serial, aggregatetype text, aggregateid text, type text, payload oid, note lo, unpublished oid)")
		w.exec(insertLargeObject)
		for _, column := range []string{"payload", "note"} {
			_, err := w.tryInit(false)
			mustSay(t, asError(t, err), bridge.Fatal, `column "`+column+`" of "public"."outbox" has the type oid`, "large object")
			w.exec(asError(t, err).Hint)
		}
		walferry(t, "init", "--backfill", "--config", w.configFile("")).exit(0)
		if records := w.records(); len(records) != 1 || string(records[0].Value) != `{"n":1}` {
			t.Errorf("got %d records, want the content of the large object", len(records))
		}
	})
}

func TestNoCommandPublishesTheNumberOfALargeObject(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.exec("CREATE DOMAIN lo AS oid; ALTER TABLE outbox ALTER payload TYPE lo USING NULL")
	w.exec(insertLargeObject)
	path := w.configFile("")
	for _, command := range []string{"run", "doctor", "recover", "reconcile --repair", "replay --from-table --in-place"} {
		stdout, stderr := walferry(t, append(strings.Fields(command), "--config", path)...).exit(1)
		if !strings.Contains(stdout+stderr, "has the type oid") {
			t.Errorf("%s says %s%s", command, stdout, stderr)
		}
	}
	w.exec("ALTER TABLE outbox ALTER payload TYPE bytea USING lo_get(payload)") // the WAL still has the number
	mustSay(t, asError(t, w.run(w.walEnd()).wait()), bridge.Poison, "payload has the type oid")
	if n := len(w.records()); n != 0 {
		t.Errorf("%d records were published, want none", n)
	}
}
