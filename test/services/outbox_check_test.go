package services

import (
	"context"
	"database/sql"
	"encoding/binary"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
)

// checks fails unless both forms of Check find errors with these texts, and no others.
func checks(t *testing.T, w *outbox.Writer, dsn string, want ...string) {
	t.Helper()
	pool, err := sql.Open("postgres", dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	for _, err := range []error{w.Check(t.Context(), connect(t, dsn)), w.CheckSQL(t.Context(), pool)} {
		var found []string
		if err != nil {
			found = strings.Split(err.Error(), "\n")
		}
		for i := range max(len(found), len(want)) {
			if i >= len(found) || i >= len(want) || !strings.Contains(found[i], want[i]) {
				t.Fatalf("Check says %q, want %q", found, want)
			}
		}
	}
}

const (
	unpublished = "has the inserts into public.outbox: run `walferry init`"
	noSlot      = "has no replication slot"
)

// Check says why events would be written and never read. The role has no rights but those that it needs to write.
func TestOutboxCheck(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		role := db.name + "_service"
		db.exec("CREATE ROLE " + role + " LOGIN")
		t.Cleanup(func() { _, _ = db.conn.Exec(context.Background(), "DROP OWNED BY "+role+"; DROP ROLE "+role) })
		dsn := changed(t, db.dsn, func(u *url.URL) { u.User = url.User(role) })
		w, messages := newWriter(t, outbox.Config{}), newWriter(t, outbox.Config{MessagePrefix: "outbox"})
		checks(t, w, dsn, `relation "public.outbox" does not exist`, unpublished, noSlot)
		checks(t, messages, dsn, "there is no publication: run `walferry init`", noSlot)

		db.exec(w.Schema())
		checks(t, w, dsn, `GRANT INSERT ON "public"."outbox"`, unpublished, noSlot)
		db.exec("GRANT INSERT ON outbox TO " + role)
		checks(t, w, dsn, unpublished, noSlot)

		db.init("outbox: [{table: outbox}], messages: {prefix: outbox}")
		checks(t, w, dsn)
		checks(t, messages, dsn)
		checks(t, newWriter(t, outbox.Config{Slot: db.name, Publication: "walferry"}), dsn)
		checks(t, newWriter(t, outbox.Config{Slot: "other", Publication: "another"}), dsn, `no publication "another" has`, `no replication slot "other"`)
		checks(t, newWriter(t, outbox.Config{Headers: []string{"tenant"}}), dsn, `ADD COLUMN … text`)
	})
}

// The same for a server that cannot decode its WAL, or has removed it.
func TestCheckFindsAServerThatKeepsNoWAL(t *testing.T) {
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	if err != nil {
		t.Fatal(err)
	}
	defer pg.Close()
	dsn := pg.DSN("postgres")
	exec := func(statements ...string) {
		t.Helper()
		conn := connect(t, dsn)
		for _, sql := range statements {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		}
	}
	w := newWriter(t, outbox.Config{})
	exec(w.Schema(), "CREATE PUBLICATION walferry FOR TABLE outbox")
	checks(t, w, dsn, "wal_level is replica", noSlot)

	exec("ALTER SYSTEM SET wal_level = logical", "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'")
	if err := pg.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	exec("SELECT pg_create_logical_replication_slot('walferry', 'pgoutput')")
	checks(t, w, dsn)
	for range 3 {
		exec("SELECT pg_logical_emit_message(false, '', 'fills the segment')", "SELECT pg_switch_wal()")
	}
	exec("CHECKPOINT")
	checks(t, w, dsn, "is lost, because Postgres has invalidated it: run `walferry repair`")
}

// Schema creates the table that `walferry init` creates. Only the default of id is written in another way on Postgres 18.
func TestSchema(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		db.exec(newWriter(t, outbox.Config{Table: "by_schema", Headers: headerColumns}).Schema())
		db.init("outbox: [{table: by_init, headers: {traceparent: traceparent, tenant: tenant id}}]")
		const columns = `SELECT string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid)), e'\n' ORDER BY attnum)
			FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum WHERE attnum > 0 AND attrelid = $1::regclass`
		const keys = `SELECT string_agg(pg_get_constraintdef(oid), e'\n' ORDER BY conname) FROM pg_constraint WHERE contype = 'p' AND conrelid = $1::regclass`
		got, want := db.query(columns, "by_schema"), db.query(columns, "by_init")
		if first, rest, _ := strings.Cut(want, "\n"); strings.HasSuffix(first, "uuidv7()") {
			_, others, _ := strings.Cut(got, "\n")
			got, want = others, rest
		}
		if got != want {
			t.Errorf("Schema makes\n%s\ninit makes\n%s", got, want)
		}
		if got, want := db.query(keys, "by_schema"), db.query(keys, "by_init"); got != want {
			t.Errorf("Schema makes %s, init makes %s", got, want)
		}
		const byHand = "INSERT INTO by_schema (aggregatetype, aggregateid, type) VALUES ('order', '1', 'T') RETURNING id::text"
		before := outbox.NewID().String()
		if id := db.query(byHand); id[14] != '7' || id[:8] < before[:8] || id[:8] > outbox.NewID().String()[:8] {
			t.Errorf("the default ID %s is no UUIDv7 of now", id)
		}
	})
}

// Partitions by the time in the IDs are published as the table's, and can be added and emptied beside writers.
func TestPartitions(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		w := newWriter(t, outbox.Config{Topic: db.name + ".{aggregatetype}"})
		today := time.Now().Truncate(24 * time.Hour)
		day := func(n int) time.Time { return today.AddDate(0, 0, n) }
		db.exec(w.PartitionedSchema())
		db.exec(w.Partition(day(-1), day(0)))
		db.exec(w.Partition(day(0), day(2)))
		bridge := db.init("outbox: [{table: outbox, topic: '$.{aggregatetype}'}]")
		checks(t, w, db.dsn)

		writer := connect(t, db.dsn)
		tx, err := writer.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ev := outbox.Event{AggregateType: "order", AggregateID: "1", Type: "T", Payload: []byte("{}")}
		old, odd := ev, ev
		old.ID, odd.ID = outbox.NewID(), outbox.ID{0xff}
		binary.BigEndian.PutUint32(old.ID[:], uint32(day(-1).Add(time.Hour).UnixMilli()>>16))
		if err := w.Write(t.Context(), tx, ev); err != nil {
			t.Fatal(err)
		}
		db.exec("SET lock_timeout = '10s'")
		db.exec(w.Partition(day(2), day(3)))
		if err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error { return w.Write(t.Context(), tx, old, odd) }); err != nil {
			t.Fatal(err)
		}
		yesterday := "outbox" + day(-1).UTC().Format("_20060102_1504")
		if n := db.query("SELECT count(*)::text FROM " + yesterday); n != "1" {
			t.Errorf("yesterday's partition has %s events, want 1", n)
		}
		db.exec("TRUNCATE " + yesterday)
		if err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		db.exec("DROP TABLE " + yesterday)
		bridge.publish()
		if got := len(db.records(db.name + ".order")); got != 3 {
			t.Errorf("%d records, want 3", got)
		}
	})
}
