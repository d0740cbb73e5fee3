package setup

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// What is not set up as the bridge needs it stops it at the start, before anything is
// confirmed, and the error says how to go on.
func TestRefusedAtTheStart(t *testing.T) {
	world.Parallel(t)
	const table = "(id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb)"
	const addTable = `ALTER PUBLICATION "walferry" ADD TABLE "public"."outbox"`
	const publishAll = `BEGIN; ALTER PUBLICATION "walferry" DROP TABLE "public"."outbox"; ` + addTable + `; COMMIT`
	for name, test := range map[string]struct {
		breakIt string
		says    []string
		cures   []string // SQL of the hints, one after another
	}{
		"table is not published":       {"ALTER PUBLICATION walferry DROP TABLE outbox", []string{`does not contain table "public"."outbox"`}, []string{addTable}},
		"table is published by schema": {"ALTER PUBLICATION walferry DROP TABLE outbox; ALTER PUBLICATION walferry ADD TABLES IN SCHEMA public", []string{"only by its schema"}, []string{addTable}},
		"inserts are not published":    {"ALTER PUBLICATION walferry SET (publish = 'update, delete')", []string{"does not publish inserts"}, []string{`ALTER PUBLICATION "walferry" SET (publish = 'insert')`}},
		"a column is not published":    {"ALTER PUBLICATION walferry SET TABLE outbox (id, aggregatetype, type, payload)", []string{`leaves out column "aggregateid"`}, []string{publishAll}},
		"rows are filtered":            {"ALTER PUBLICATION walferry SET TABLE outbox WHERE (type <> 'T')", []string{"filters the rows"}, []string{publishAll}},
		"partitions are published":     {"DROP TABLE outbox; CREATE TABLE outbox " + table + " PARTITION BY HASH (id); CREATE TABLE p PARTITION OF outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0); ALTER PUBLICATION walferry ADD TABLE outbox; ALTER PUBLICATION walferry SET (publish_via_partition_root = false)", []string{"partitions"}, []string{`ALTER PUBLICATION "walferry" SET (publish_via_partition_root = true)`}},
		"table is unlogged":            {"DROP TABLE outbox; CREATE UNLOGGED TABLE outbox " + table, []string{"unlogged"}, []string{`ALTER TABLE "public"."outbox" SET LOGGED`, addTable}},
		"a partition is foreign":       {"DROP TABLE outbox; CREATE TABLE outbox " + table + " PARTITION BY LIST (type); CREATE TABLE p PARTITION OF outbox DEFAULT; ALTER PUBLICATION walferry ADD TABLE outbox; CREATE FOREIGN DATA WRAPPER f; CREATE SERVER s FOREIGN DATA WRAPPER f; CREATE FOREIGN TABLE cold PARTITION OF outbox FOR VALUES IN ('cold') SERVER s", []string{"foreign table"}, []string{`ALTER TABLE "public"."outbox" DETACH PARTITION "public"."cold"`}},
		"its root is published":        {"DROP TABLE outbox; CREATE TABLE root " + table + " PARTITION BY LIST (type); CREATE TABLE outbox PARTITION OF root DEFAULT; ALTER PUBLICATION walferry ADD TABLE outbox, root", []string{"under the name of the table that it is a partition of", "outbox.table"}, nil},
		"table is missing":             {"ALTER TABLE outbox RENAME TO elsewhere", []string{`table "public"."outbox" does not exist`, "walferry init", "outbox.table"}, nil},
		"table is a view":              {"DROP TABLE outbox; CREATE TABLE kept " + table + "; CREATE VIEW outbox AS SELECT * FROM kept", []string{`"public"."outbox" is not a table`, "outbox.table"}, nil},
		"table lacks a column":         {"ALTER TABLE outbox RENAME payload TO body", []string{`has no column "payload"`, "outbox.columns", "body"}, nil},
		"column is in other letters":   {"ALTER TABLE outbox RENAME payload TO " + `"Payload"`, []string{`has no column "payload"`, "Payload"}, nil},
		"publication is missing":       {"DROP PUBLICATION walferry", []string{`publication "walferry" does not exist`, "walferry init"}, nil},
		"publication has another name": {`ALTER PUBLICATION walferry RENAME TO "Walferry"`, []string{`publication "walferry" does not exist`}, nil},
		"slot is missing":              {"SELECT pg_drop_replication_slot('SLOT')", []string{"does not exist", "walferry init"}, nil},
		"slot is physical":             {"SELECT pg_drop_replication_slot('SLOT'); SELECT pg_create_physical_replication_slot('SLOT', true)", []string{"is a physical slot", "another slot name"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.New(t, world.Newest(t), world.WithoutCheckpoints)
			w.Exec(strings.ReplaceAll(test.breakIt, "SLOT", w.Prefix))
			const lsn = "SELECT coalesce(max(confirmed_flush_lsn)::text, '') FROM pg_replication_slots WHERE slot_name = $1"
			before := w.Query(lsn, w.Prefix)
			says := append([]string{}, test.says...)
			if len(test.cures) > 0 {
				says = append(says, test.cures[0])
			}
			r := w.MustStop(bridge.Fatal, says...)
			if s := r.Bridge.Status(); s.Sessions != 0 {
				t.Errorf("%d sessions, want none", s.Sessions)
			}
			if after := w.Query(lsn, w.Prefix); after != before {
				t.Errorf("%s is confirmed, it was %s", after, before)
			}
			if len(test.cures) == 0 {
				return
			}
			w.Exec(test.cures[0])
			for _, cure := range test.cures[1:] {
				w.MustStop(bridge.Fatal, cure)
				w.Exec(cure)
			}
			want := w.Order("k", `"after the cure"`)
			w.DrainAll()
			w.MustPublish("order", want)
		})
	}
}

func TestSlotOfAnotherDatabase(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()") // a name may not abandon its slot
	w.Cfg.Databases[0].Slot = w.Prefix + "_other"
	root, err := pgx.Connect(t.Context(), w.Admin)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close(t.Context())
	if _, err := root.Exec(t.Context(), "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix+"_other"); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_, _ = root.Exec(context.Background(), "SELECT pg_drop_replication_slot($1)", w.Prefix+"_other")
	}()
	says := []string{`belongs to database "postgres"`, w.Prefix, "DSN"}
	world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, says...)
	w.MustStop(bridge.Fatal, says...)
}

func TestServersThatCannotServe(t *testing.T) {
	world.Parallel(t)
	t.Run("SQL_ASCII", func(t *testing.T) {
		w := world.Bare(t, world.Newest(t), "ENCODING 'SQL_ASCII' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'", nil)
		world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, "SQL_ASCII", "UTF-8")
		w.MustStop(bridge.Fatal, "SQL_ASCII", "UTF-8")
	})
	t.Run("wal_level", func(t *testing.T) {
		pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
		w := world.Bare(t, pg.DSN("postgres"), "", nil)
		says := []string{"wal_level is replica", "ALTER SYSTEM SET wal_level = 'logical'"}
		world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, says...)
		w.MustStop(bridge.Fatal, says...)
		w.Exec("ALTER SYSTEM SET wal_level = 'logical'")
		if err := w.Conn.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := pg.SetConf(t.Context(), map[string]string{"wal_level": "logical"}); err != nil {
			t.Fatal(err)
		}
		if err := pg.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.Setup()
	})
	t.Run("database is missing", func(t *testing.T) {
		w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
			c.Databases[0].DSN = config.Secret(strings.Replace(string(c.Databases[0].DSN), "?", "_missing?", 1))
		})
		world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, "3D000", "does not exist")
		w.MustStop(bridge.Fatal, "3D000", "the database of the DSN does not exist")
	})
}

func TestRoleWithoutReplication(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		w.Exec(fmt.Sprintf("CREATE ROLE %s_role LOGIN", w.Prefix))
		t.Cleanup(func() { w.Postgres().DropRole(w.Prefix + "_role") })
		w.As(w.Prefix + "_role")
		w.Order("k", "1")
		w.MustStop(bridge.Fatal, "42501", "REPLICATION", "walferry doctor")
		w.Exec(fmt.Sprintf("ALTER ROLE %s_role REPLICATION", w.Prefix))
		w.DrainAll()
	})
}

// Events that were written while there was no publication cannot be read. No version may
// leave them out in silence: Postgres 18 only warns of it.
func TestPublicationWasAwayForAWhile(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, world.WithoutCheckpoints)
		want := w.Order("k", "1")
		w.DrainAll()
		before := w.Postgres().Confirmed()
		w.Exec("DROP PUBLICATION walferry")
		w.Order("k", `"written without a publication"`)
		written := w.Postgres().InsertLSN()
		w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox")
		w.Order("k", "3")
		for range 2 {
			w.MustStop(bridge.Fatal, "publication", "walferry repair")
			if confirmed := w.Postgres().Confirmed(); confirmed < before {
				t.Errorf("%s is confirmed, %s was before", confirmed, before)
			}
			w.Postgres().MustNotReach(written)
		}
		w.MustPublish("order", want)
	})
}
