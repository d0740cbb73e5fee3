package stream

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestOnlyWhatIsCommittedArrives(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		// Spilled to disk, and with all its subtransactions, whatever the default is.
		w.Exec(fmt.Sprintf("ALTER DATABASE %s SET logical_decoding_work_mem = '64kB'", w.Prefix))
		const row = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', '"never"');`
		const message = `SELECT pg_logical_emit_message(true, 'outbox', '{"id":"m","aggregatetype":"order","aggregateid":"k","payload":"never"}');`
		const rows = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(repeat('never', 100)) FROM generate_series(1, 5000);`

		want := w.Order("k", "1")
		w.Exec("BEGIN")
		want = world.Concat(want, w.Order("k", "2"))
		w.Exec(strings.Repeat("SAVEPOINT s;"+row+message+"ROLLBACK TO s;RELEASE s;", 2000))
		want = world.Concat(want, w.Order("k", "3"))
		w.Exec("SAVEPOINT big;" + rows + "ROLLBACK TO big")
		want = world.Concat(want, w.Order("k", "4"))
		w.Exec("SAVEPOINT kept")
		want = world.Concat(want, w.Order("k", "5"))
		w.Exec("SAVEPOINT inner_one;" + row + "SAVEPOINT deeper;" + row + "RELEASE deeper; ROLLBACK TO inner_one; RELEASE kept; COMMIT")
		w.Exec("BEGIN;" + rows + message + "ROLLBACK")
		w.Exec("BEGIN;" + rows + message)
		if _, err := w.Conn.Exec(t.Context(), "SELECT 1/0"); err == nil {
			t.Error("1/0 is no error")
		}
		w.Exec("COMMIT") // rolls back
		want = world.Concat(want, w.Order("k", "6"))
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

func TestPreparedTransactions(t *testing.T) {
	for _, version := range []string{"14", servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{Settings: map[string]string{"max_prepared_transactions": "10"}})
			w := world.New(t, pg.DSN("postgres"), nil)
			prepare := func(name string, keys ...string) (events []world.Content) {
				w.Exec("BEGIN")
				for _, key := range keys {
					events = world.Concat(events, w.Order(key, `"in a prepared transaction"`))
				}
				w.Exec("PREPARE TRANSACTION '" + name + "'")
				return events
			}
			late := prepare("late", "a", "b")
			prepare("never", "c")
			early := prepare("early", "d")
			want := w.Order("e", "0")
			w.Exec("COMMIT PREPARED 'early'")
			w.Exec("ROLLBACK PREPARED 'never'")
			w.DrainAll()
			w.MustPublish("order", world.Concat(want, early))
			// The slot is after its PREPARE, which must not lose it.
			w.Exec("COMMIT PREPARED 'late'")
			want = world.Concat(want, early, late, w.Order("f", "0"))
			w.DrainAll()
			w.MustPublish("order", want)
		})
	}
}

// Whether the publication has other changes than inserts or leaves them out, only inserts
// are events.
func TestOnlyInsertsAreEvents(t *testing.T) {
	world.Parallel(t)
	for name, publication := range map[string]string{
		"inserts":        "FOR TABLE outbox WITH (publish = 'insert')",
		"all operations": "FOR ALL TABLES",
	} {
		t.Run(name, func(t *testing.T) {
			world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
				w := world.Bare(t, admin, "", nil)
				w.Exec(`CREATE TABLE outbox (id text PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text);
					CREATE TABLE other (id int PRIMARY KEY)`)
				w.Exec("CREATE PUBLICATION walferry " + publication)
				w.Setup()
				insert := func(id, payload, clause string) []world.Content {
					return w.Emit("INSERT INTO outbox VALUES ($1, 'order', 'k', 'T', $2) "+clause+world.Returning, id, payload)
				}
				want := insert("1", "first", "")
				insert("1", "dropped", "ON CONFLICT DO NOTHING")
				insert("1", "updated", "ON CONFLICT (id) DO UPDATE SET payload = 'updated'")
				want = world.Concat(want, insert("2", "no conflict", "ON CONFLICT (id) DO UPDATE SET payload = 'updated'"))
				w.Exec("UPDATE outbox SET payload = 'changed'")
				w.Exec("BEGIN; INSERT INTO other VALUES (1); UPDATE other SET id = 2")
				want = world.Concat(want, insert("3", "inserted and deleted at once", ""))
				w.Exec("DELETE FROM outbox WHERE id = '3'")
				want = world.Concat(want, insert("3", "and inserted again", ""))
				w.Exec("DELETE FROM outbox; COMMIT")
				want = world.Concat(want, w.Emit("WITH row AS (INSERT INTO outbox VALUES ('4', 'order', 'k', 'T', 'in one statement') RETURNING *) "+
					"SELECT id::text, aggregateid::text, payload::text FROM row"))
				w.Exec("TRUNCATE outbox")
				want = world.Concat(want, insert("5", "after the truncate", ""))
				w.DrainAll()
				w.MustPublish("order", want)
			})
		})
	}
}
