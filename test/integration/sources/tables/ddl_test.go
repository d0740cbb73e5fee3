package tables

import (
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Each row is read with the columns that the table had when it was written, also in the
// middle of a transaction. Rewritten tables give no events.
func TestDDLInATransaction(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		want := w.Order("k", `{"before":   "all"}`)
		w.Exec("BEGIN")
		for _, step := range []struct{ ddl, payload string }{
			{"", `{"in": "a transaction"}`},
			{"ALTER TABLE outbox ADD COLUMN extra int DEFAULT 5", `{"extra": 1}`},
			{"ALTER TABLE outbox ADD COLUMN note text; ALTER TABLE outbox RENAME note TO remark", `"renamed"`},
			{"ALTER TABLE outbox DROP COLUMN extra", `"dropped"`},
			{"ALTER TABLE outbox ALTER payload TYPE text USING payload::text", `{"text  ": no JSON`},
			{"ALTER TABLE outbox ALTER payload TYPE json USING to_json(payload)", `{ "json":  1,"json":2 }`},
			{"ALTER TABLE outbox ALTER payload TYPE jsonb", `{"b": 1,  "a": 2, "a": 3}`},
			{"ALTER TABLE outbox DROP COLUMN aggregateid; ALTER TABLE outbox ADD COLUMN aggregateid text", `"another order"`},
			{"ALTER TABLE outbox DROP CONSTRAINT outbox_pkey; ALTER TABLE outbox ALTER id TYPE text", `"id is text"`},
			{"ALTER TABLE outbox REPLICA IDENTITY FULL", `"whatever it is"`},
			{"ALTER TABLE outbox RENAME TO elsewhere; ALTER TABLE elsewhere RENAME TO outbox", `"there and back"`},
			{"CREATE SCHEMA attic; ALTER TABLE outbox SET SCHEMA attic; ALTER TABLE attic.outbox SET SCHEMA public", `"and back again"`},
		} {
			if step.ddl != "" {
				w.Exec(step.ddl)
			}
			want = world.Concat(want, w.Order("k", step.payload), w.Order("k", `"again"`))
		}
		w.Exec("COMMIT")
		w.Exec("VACUUM FULL outbox")
		want = world.Concat(want, w.Order("k", `"last"`))
		w.AwaitCaughtUp()
		r.Drain()
		if s := r.Bridge.Status(); s.Sessions != 1 {
			t.Errorf("%d sessions, want 1", s.Sessions)
		}
		w.MustPublish("order", want)
	})
}

// Rows that cannot be read as configured stop the bridge, and it goes on where it stopped
// once the configuration is right.
func TestMappedColumnsGoAway(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		want := w.Order("k", "1")
		w.Exec("ALTER TABLE outbox RENAME payload TO body; ALTER TABLE outbox DROP type; ALTER TABLE outbox ADD kind text")
		w.AwaitCaughtUp()
		before := w.Postgres().InsertLSN()
		const insert = "INSERT INTO outbox (aggregatetype, aggregateid, kind, body) VALUES ('order', 'k', 'T', $1) RETURNING id::text, aggregateid, body::text"
		late := world.Concat(w.Emit(insert, "2"), w.Emit(insert, "3"))
		r.MustStopBefore(w, before, "public.outbox.payload", "not among the columns")
		w.Cfg.Databases[0].Outbox[0].Headers = map[string]string{"kind": "type"}
		w.MustStop(bridge.Fatal, `no column "type"`, "outbox.columns", "kind")
		w.Cfg.Databases[0].Outbox[0].Headers = nil
		w.MustStop(bridge.Fatal, `no column "payload"`, "outbox.columns", "body")
		w.MustPublish("order", want)

		w.Cfg.Databases[0].Outbox[0].Columns[decode.RolePayload] = "body"
		w.DrainAll()
		w.MustPublish("order", world.Concat(want, late))
	})
}

// What precedes the column's end in the same transaction is published, the transaction is
// not confirmed.
func TestAMappedColumnGoesAwayInATransaction(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	want := w.Order("k", "1")
	before := w.Postgres().InsertLSN()
	w.Exec("BEGIN")
	want = world.Concat(want, w.Order("k", "2"))
	w.Exec("ALTER TABLE outbox DROP aggregateid; INSERT INTO outbox (aggregatetype, type) VALUES ('order', 'T')")
	w.Exec("ALTER TABLE outbox ADD aggregateid text; COMMIT") // passes the check at the start
	w.Run("").MustStopBefore(w, before, "public.outbox.aggregateid", "not among the columns")
	w.MustPublish("order", want)
}

// docs/guides/migrations.md says so, and therefore asks for a restart instead of a reload.
func TestLeaderExitsAfterAColumnIsRenamed(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.Exec("ALTER TABLE outbox RENAME payload TO body")
	world.MustSay(t, world.AsError(t, r.Wait()), bridge.Fatal, `has no column "payload"`, "outbox.columns")
}
