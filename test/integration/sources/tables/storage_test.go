package tables

import (
	"bytes"
	"context"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// eachRefuses fails unless every command that reads the outbox tables, or their changes, ends with an error that has all the parts.
func eachRefuses(w *world.World, parts ...string) {
	w.T.Helper()
	w.MustStop(bridge.Fatal, parts...)
	world.MustSay(w.T, w.Commands().SetupError(), bridge.Fatal, parts...)
	_, err := w.Commands().Recovering(w.T.Context(), recovery.Run, nil)
	world.MustSay(w.T, world.AsError(w.T, err), bridge.Fatal, parts...)
	_, err = reconcile.Run(w.T.Context(), reconcile.Options{DB: w.Open(), Report: &bytes.Buffer{}, Memory: 1 << 20, Timeout: world.Patience})
	world.MustSay(w.T, world.AsError(w.T, err), bridge.Fatal, parts...)
	_, err = replay.FromTable(w.T.Context(), replay.Options{DB: w.Open(), Target: replay.Target{Prefix: "replay."}, Say: func(string) {}})
	world.MustSay(w.T, world.AsError(w.T, err), bridge.Fatal, parts...)
}

// A row that is stored under another name than its outbox table's is not published. That must stop a bridge that runs, and
// every command that would call it published, and the hint must lead to its publication.
func TestRowsStoredUnderAnotherName(t *testing.T) {
	world.Parallel(t)
	inherited, partitioned := world.New(t, world.Newest(t), nil), world.PartitionedWorld(t, world.Newest(t))
	parent, root := inherited.Run(""), partitioned.Run("")
	parent.AwaitState(monitor.Streaming)
	root.AwaitState(monitor.Streaming)

	inherited.Exec("CREATE TEMP TABLE own () INHERITS (outbox)") // nobody else sees its rows
	inherited.Exec("CREATE TABLE child () INHERITS (outbox)")
	stored := inherited.Emit(`INSERT INTO child (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', '1')` + world.Returning)
	partitioned.Exec("ALTER TABLE outbox_1 SET UNLOGGED")
	unlogged := partitioned.Numbered("outbox", 15, 15)

	t.Run("a table that inherits", func(t *testing.T) {
		w, says := inherited, []string{`table "public"."child" inherits from "public"."outbox"`, "walferry init", "walferry repair"}
		parent.MustStop(bridge.Fatal, says...)
		eachRefuses(w, says...)
		child := w.Cfg.Databases[0].Outbox[0]
		child.Table = "public.child"
		w.Cfg.Databases[0].Outbox = append(w.Cfg.Databases[0].Outbox, child)
		w.Commands().Init()
		mustRepair(t, w, stored)
	})
	t.Run("an unlogged partition", func(t *testing.T) {
		w, cure := partitioned, `ALTER TABLE "public"."outbox_1" SET LOGGED`
		says := []string{`partition "public"."outbox_1" of "public"."outbox" is unlogged`, cure, "walferry repair"}
		root.MustStop(bridge.Fatal, says...)
		eachRefuses(w, says...)
		w.Exec(cure)
		mustRepair(t, w, unlogged)
	})
}

// mustRepair fails unless a reconciliation beside a bridge publishes these events.
func mustRepair(t *testing.T, w *world.World, want []world.Content) {
	t.Helper()
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.Commands().Repairs(int64(len(want)))
	r.Drain()
	w.MustPublish("order", want)
}

// What a first init finds is refused before there is a slot; nothing says that the rows are not lost.
func TestBackfillOfRowsStoredUnderAnotherName(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, payload jsonb)")
	w.Exec("CREATE TABLE child () INHERITS (outbox)")
	says := []string{`table "public"."child" inherits from "public"."outbox"`}
	world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, says...)
	_, err := w.Commands().Recovering(context.Background(), setup.Backfill, nil)
	world.MustSay(t, world.AsError(t, err), bridge.Fatal, says...)
}

// Nothing that a start reads waits for a table: of a publication FOR ALL TABLES a lock on any of them would else stop everything.
func TestStartsBesideLockedTables(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE PUBLICATION walferry FOR ALL TABLES WITH (publish = 'insert')")
	w.Exec("CREATE TABLE archive (id int)")
	w.Setup()
	want := w.Order("k", "1")
	lock := w.Postgres().Another()
	w.Postgres().On(lock, "BEGIN", "LOCK TABLE archive, outbox IN ACCESS EXCLUSIVE MODE")
	w.DrainAll()
	w.Postgres().On(lock, "ROLLBACK")
	w.MustPublish("order", want)
}

// Postgres sends generated columns only since 18, and then only if the publication says so.
func TestGeneratedColumnAsPayload(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.Exec(`CREATE TABLE outbox (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, word text,
			payload text GENERATED ALWAYS AS (upper(word)) STORED, search text GENERATED ALWAYS AS (lower(type)) STORED)`)
		if w.Postgres().ServerVersion() >= 18 {
			cure := `ALTER PUBLICATION "walferry" SET (publish_generated_columns = stored)`
			world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, `column "payload"`, "is generated", cure)
			w.Exec(cure)
		} else {
			world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, `column "payload"`, "is generated", "Postgres does not publish it", "a trigger")
			w.Exec("ALTER TABLE outbox ALTER payload DROP EXPRESSION")
			w.Exec("CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.payload := upper(NEW.word); RETURN NEW; END $$")
			w.Exec("CREATE TRIGGER fill BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION fill()")
		}
		w.Setup()
		want := w.Emit(`INSERT INTO outbox (aggregatetype, aggregateid, type, word) VALUES ('order', 'k', 'T', 'done')` + world.Returning)
		w.DrainAll()
		w.MustPublish("order", want)
	})
}
