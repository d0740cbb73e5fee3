package services

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
)

// The inbox fails on a table that would let a duplicate pass or hide an event, and says that the event is not to blame.
func TestInboxRefusesAWrongTable(t *testing.T) {
	const columns, key = "CREATE TABLE inbox (consumer text, id text, handled_at timestamptz DEFAULT now()", "PRIMARY KEY (consumer, id)"
	onPostgres(t, func(t *testing.T, db *database) {
		plain := openSQL(t, db.dsn)
		db.exec("CREATE FUNCTION swallow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
		for rest, want := range map[string]string{
			")": key, ", PRIMARY KEY (consumer, id, handled_at))": key, ", PRIMARY KEY (id))": key,
			", " + key + ", UNIQUE (id))": key, ", " + key + " DEFERRABLE)": key,
			", " + key + "); CREATE TRIGGER t BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION swallow()": "has no row for it",
		} {
			db.exec(columns + rest + "; INSERT INTO inbox VALUES ('other', '1')")
			_, one := box.Handle(t.Context(), db.conn, "billing", "1", func(pgx.Tx) error { return nil })
			_, batch := box.HandleBatch(t.Context(), db.conn, "billing", []string{"1"}, func(pgx.Tx, []int) error { return nil })
			_, bySQL := box.HandleSQL(t.Context(), plain, "billing", "1", func(*sql.Tx) error { return nil })
			for _, err := range []error{one, batch, bySQL} {
				var outage interface{ Unavailable() bool }
				says(t, err, want)
				equal(t, rest+" costs no attempt", errors.As(err, &outage) && outage.Unavailable(), true)
			}
			if want == key {
				says(t, box.Check(t.Context(), db.conn), key)
			}
			db.exec("DROP TABLE inbox")
		}
		db.exec(box.PartitionedSchema())
		must(t, errors.Join(box.Check(t.Context(), db.conn), box.CheckSQL(t.Context(), plain)))
		db.exec("ALTER TABLE inbox_default SET UNLOGGED")
		says(t, box.Check(t.Context(), db.conn), "UNLOGGED")
	})
}

func TestInboxWithOtherColumnTypes(t *testing.T) {
	db := newDatabase(t, newest, "")
	newInbox(t, db)
	for _, kind := range []string{"varchar(64)", "uuid"} {
		db.exec(fmt.Sprintf("TRUNCATE inbox; ALTER TABLE inbox ALTER consumer TYPE varchar(64), ALTER id TYPE %s USING id::%[1]s", kind))
		conn := connect(t, db.dsn)
		handle(t, conn, "billing", "0199C2B0-7c2e-7000-8000-000000000001", true)
		handle(t, conn, "billing", "0199C2B0-7c2e-7000-8000-000000000001", false)
		ids := []string{"0199C2B0-7c2e-7000-8000-000000000001", "0199C2B0-7c2e-7000-8000-000000000002"}
		n, err := box.HandleBatch(t.Context(), conn, "billing", ids, func(pgx.Tx, []int) error { return nil })
		if kind == "uuid" {
			says(t, err, "ALTER id TYPE text")
		} else {
			equal(t, "new events of a batch, and its error", fmt.Sprint(n, err), "1 <nil>")
		}
	}
}

// An event is the same for each header converter of Debezium and each schema of its column, even if only its wrapped ID was stored.
func TestInboxKnowsWrappedIDs(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		const source = "{table: outbox, debezium: {runtime: server, topic.prefix: p, route.topic.replacement: $.all}}"
		bridge := db.init("outbox: [" + source + "]")
		const id = "0199c2b0-7c2e-7000-8000-000000000001"
		for range 2 {
			db.exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, 'a', '1', 'T', '{}')", id)
			bridge.publish()
			db.exec("DELETE FROM outbox; ALTER TABLE outbox ALTER id DROP DEFAULT")
		}
		records := db.records(db.name + ".all")
		before, after := header(records[0], "id"), header(records[1], "id")
		equal(t, "the header has changed", before != after, true)
		forms := []string{before, after, `"` + id + `"`, id}
		for i, form := range forms {
			handle(t, pool, "new", form, i == 0)
		}
		for _, consumer := range []string{"same schema", "other schema", "batch"} {
			db.exec(`INSERT INTO inbox SELECT $1, unnest(ARRAY[$2, '{"schema":{"type":"int64"},"payload":1}'])`, consumer, before)
		}
		handle(t, pool, "same schema", before, false)
		handle(t, pool, "other schema", after, false)
		handle(t, pool, "other schema", `{"schema":{"type":"int64"},"payload":2}`, true)
		for consumer, want := range map[string]int{"batch": 0, "new batch": 1} {
			n, err := box.HandleBatch(t.Context(), pool, consumer, forms[1:], func(pgx.Tx, []int) error { return nil })
			must(t, err)
			equal(t, consumer, n, want)
		}
	})
}
