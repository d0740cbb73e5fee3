package setup

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

const insertLargeObject = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', lo_from_bytea(0, '{"n":1}'))`

// The hint of the refusal makes a table whose rows can be published.
func TestInitRefusesLargeObjects(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].Headers = map[string]string{"note": "note"} })
		w.Exec("CREATE DOMAIN lo AS oid; CREATE TABLE outbox (id serial, aggregatetype text, aggregateid text, type text, payload oid, note lo, unpublished oid)")
		w.Exec(insertLargeObject)
		for _, column := range []string{"payload", "note"} {
			_, err := w.Commands().TryInit(false)
			world.MustSay(t, world.AsError(t, err), bridge.Fatal, `column "`+column+`" of "public"."outbox" has the type oid`, "large object")
			w.Exec(world.AsError(t, err).Hint)
		}
		world.Walferry(t, "init", "--backfill", "--config", w.ConfigFile("")).Exit(0)
		if records := w.Records(); len(records) != 1 || string(records[0].Value) != `{"n":1}` {
			t.Errorf("got %d records, want the content of the large object", len(records))
		}
	})
}

func TestNoCommandPublishesTheNumberOfALargeObject(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec("CREATE DOMAIN lo AS oid; ALTER TABLE outbox ALTER payload TYPE lo USING NULL")
	w.Exec(insertLargeObject)
	path := w.ConfigFile("")
	for _, command := range []string{"run", "doctor", "recover", "reconcile --repair", "replay --from-table --in-place"} {
		stdout, stderr := world.Walferry(t, append(strings.Fields(command), "--config", path)...).Exit(1)
		if !strings.Contains(stdout+stderr, "has the type oid") {
			t.Errorf("%s says %s%s", command, stdout, stderr)
		}
	}
	w.Exec("ALTER TABLE outbox ALTER payload TYPE bytea USING lo_get(payload)") // the WAL still has the number
	world.MustSay(t, world.AsError(t, w.Run(w.Postgres().WALEnd()).Wait()), bridge.Poison, "payload has the type oid")
	if n := len(w.Records()); n != 0 {
		t.Errorf("%d records were published, want none", n)
	}
}
