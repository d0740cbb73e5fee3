package tables

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/world"
)

// forgetSources leaves what a version without the memory of sources would have stored.
func forgetSources(d *world.Desk) {
	d.T.Helper()
	o := d.Open()
	if err := state.Put(d.T.Context(), o.Store, o.CheckpointKey()+"/sources/1", nil); err != nil {
		d.T.Fatal(err)
	}
}

// withAndWithoutMemory runs a test on a site with a backlog, and on one that has just been upgraded.
func withAndWithoutMemory(t *testing.T, test func(d *world.Desk)) {
	t.Run("remembered", func(t *testing.T) { test(withBacklog(newSite(t, world.Newest(t)))) })
	t.Run("upgraded", func(t *testing.T) {
		d := withBacklog(newSite(t, world.Newest(t)))
		forgetSources(d)
		test(d)
	})
}

func mustLack(d *world.Desk, table string) {
	d.T.Helper()
	if d.Query("SELECT (to_regclass($1) IS NULL)::text", table) != "true" {
		d.T.Errorf("table %s exists", table)
	}
}

func TestTheOutboxMovesWithABacklog(t *testing.T) {
	world.Parallel(t)
	withAndWithoutMemory(t, func(d *world.Desk) {
		list(d, "", "table: public.outbox_v2")
		d.Do(0, "init --adopt-slot", "table public.outbox was an outbox")
		d.Do(1, "run --adopt-slot", "in table public.outbox")
		eventIn(d, "outbox_v2", "payload", "3")
		for range 2 {
			d.Drain(1, "in table public.outbox, which an earlier configuration published", "public.outbox_v2", "ignore.tables")
		}
		d.MustHave("1")
		if problems, all := d.Commands().Doctor(0); !strings.Contains(all, "table public.outbox was an outbox") || len(problems) == 0 {
			d.T.Errorf("doctor says %s", all)
		}
		list(d, "", "table: public.outbox_v2", "table: public.outbox")
		d.Drain(0)
		d.MustHave("1 2 3")

		// Once it is drained, it may leave. A service that still writes to it stops the bridge.
		list(d, "", "table: public.outbox_v2")
		eventIn(d, "outbox_v2", "payload", "4")
		d.Drain(0)
		eventIn(d, "outbox", "payload", "5")
		eventIn(d, "outbox_v2", "payload", "6")
		d.Drain(1, "in table public.outbox")
		list(d, "ignore: {tables: [outbox]}, ", "table: public.outbox_v2")
		d.Drain(0, "its events are left out")
		d.MustHave("1 2 3 4 6")
	})
}

func TestTheOldOutboxIsDroppedWithABacklog(t *testing.T) {
	world.Parallel(t)
	d := newSite(t, world.Newest(t))
	d.Do(0, "checkpoint save start")
	withBacklog(d).Exec("DROP TABLE outbox")
	list(d, "", "table: public.outbox_v2")
	d.Do(0, "init")
	eventIn(d, "outbox_v2", "payload", "3")
	d.Drain(1, "public*.outbox")
	if _, all := d.Commands().Doctor(0); !strings.Contains(all, "unknown whether the slot still has rows of public.outbox") {
		t.Errorf("doctor says %s", all)
	}
	list(d, "", "table: public.outbox_v2", "table: 'public*.outbox'")
	d.Drain(0, "no table matches")
	d.MustHave("1 2 3")
	list(d, "", "table: public.outbox_v2")
	d.Do(0, "replay --from start --in-place", "table public.outbox: its events are left out")
	d.MustHave("1 2 3 3")
}

func TestRecoverAfterTheOutboxHasMoved(t *testing.T) {
	world.Parallel(t)
	d := withBacklog(newSite(t, world.Newest(t)))
	list(d, "", "table: public.outbox_v2")
	d.Do(0, "init --adopt-slot")
	d.Do(1, "run --adopt-slot", "in table public.outbox")
	d.LoseTheSlot()
	eventIn(d, "outbox_v2", "payload", "3")
	d.Do(1, "recover", "table public.outbox was an outbox", "may not have been published")
	list(d, "", "table: public.outbox_v2", "table: public.outbox")
	d.Do(0, "recover")
	d.MustHave("1 2 3")
}

func TestTheOutboxIsRenamed(t *testing.T) {
	world.Parallel(t)
	withAndWithoutMemory(t, func(d *world.Desk) {
		d.Exec("CREATE SCHEMA moved; ALTER TABLE outbox RENAME TO events; ALTER TABLE events SET SCHEMA moved")
		eventIn(d, "moved.events", "payload", "3")
		const renamed = "does not exist: it is now called moved.events"
		d.Drain(1, renamed, "replace public.outbox by")
		d.Do(1, "init", renamed, "replace public.outbox by")
		d.Do(1, "doctor", renamed, "replace public.outbox by")
		mustLack(d, "outbox")

		// A migration tool creates the table again.
		d.Exec("CREATE TABLE outbox (LIKE moved.events INCLUDING ALL); ALTER PUBLICATION walferry ADD TABLE outbox")
		d.Drain(67)
		d.Do(0, "recover")
		d.Drain(1, "in table moved.events, which was an outbox under the name public.outbox")
		list(d, "", "table: public.outbox", "table: moved.events")
		d.Drain(0)
		d.MustHave("1 2 3")
	})
}

func TestTenantsAreRenamedAndDropped(t *testing.T) {
	world.Parallel(t)
	d := &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
	t.Cleanup(func() { d.Postgres().DropSlot(d.Prefix + "_retain") })
	tenant := func(name string) {
		d.Exec("CREATE SCHEMA " + name + "; CREATE TABLE " + name + ".outbox " + world.DeskTable)
	}
	tenant("t_a")
	tenant("t_b")
	d.Exec("CREATE PUBLICATION walferry FOR ALL TABLES")
	list(d, "", "table: 't_*.outbox'")
	d.Do(0, "init")
	d.Write("t_a", "1, 'k', '1'")
	d.Exec("DROP SCHEMA t_a CASCADE; ALTER SCHEMA t_b RENAME TO away")
	d.Write("away", "2, 'k', '2'")
	d.Drain(1, "in table away.outbox, which was an outbox under the name t_b.outbox")
	d.Exec("ALTER SCHEMA away RENAME TO t_b")
	d.Drain(0)
	d.MustHave("1 2")

	// This one has its name only between two looks at the catalog.
	tenant("t_c")
	d.Write("t_c", "3, 'k', '3'")
	d.Exec("ALTER SCHEMA t_c RENAME TO gone")
	d.Drain(0)
	d.Write("gone", "4, 'k', '4'")
	d.Drain(1, "gone.outbox", "t_c.outbox")
	list(d, "ignore: {tables: [gone.*]}, ", "table: 't_*.outbox'")
	tenant("other")
	d.Write("other", "5, 'k', '5'")
	d.Drain(0, "table other.outbox", "it has the columns of an outbox")
	d.MustHave("1 2 3")
}

func TestAPrefixLeavesTheConfiguration(t *testing.T) {
	world.Parallel(t)
	d := newSite(t, world.Newest(t))
	emit := func(prefix, value string) {
		d.Exec(`SELECT pg_logical_emit_message(true, $1, '{"id":"e`+value+`","aggregatetype":"t","aggregateid":"k","payload":`+value+`}')`, prefix)
	}
	prefixes := func(list string) string {
		return "messages: [{topic: '@.t', prefix: " + strings.ReplaceAll(list, " ", "}, {topic: '@.t', prefix: ") + "}], "
	}
	list(d, prefixes("outbox"), "table: public.outbox")
	emit("outbox", "1")
	d.Drain(0)
	emit("outbox", "2")
	emit("new", "3")
	for _, messages := range []string{prefixes("new"), "", "messages: {prefix: ''}, "} {
		list(d, messages, "table: public.outbox")
		d.Drain(1, "which an earlier configuration published", "ignore.prefixes")
	}
	list(d, prefixes("outbox new"), "table: public.outbox")
	d.Drain(0)
	emit("outbox", "4")
	emit("new", "5")
	list(d, prefixes("new")+"ignore: {prefixes: [outbox]}, ", "table: public.outbox")
	d.Drain(0, "its events are left out")
	d.MustHave("1 2 3 5")
}

func TestNamesThatDifferByCaseOrQuotes(t *testing.T) {
	world.Parallel(t)
	d := &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
	t.Cleanup(func() { d.Postgres().DropSlot(d.Prefix + "_retain") })
	d.Exec(`CREATE TABLE "OutboxMessages" ` + world.DeskTable + `; CREATE PUBLICATION walferry FOR ALL TABLES`)
	d.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.Prefix)
	d.Exec(`INSERT INTO "OutboxMessages" VALUES (1, 'k', '1')`)
	for _, name := range []string{"public.outbox*", "public.outboxmessages", `public."outboxMessages"`, `public."OutboxMessages`, `"Public".OutboxMessages`} {
		list(d, "", "table: '"+name+"'")
		for _, command := range []string{"init --no-backfill", "run --adopt-slot", "doctor"} {
			d.Do(1, command, "table public.OutboxMessages is not published", "differs only by case or quotes")
		}
	}
	list(d, "", `table: 'public."Other'`)
	d.Do(1, "init", "without quotes")
	if n := d.Query("SELECT count(*)::text FROM pg_tables WHERE schemaname = 'public'"); n != "1" {
		t.Errorf("%s tables, want 1", n)
	}
	list(d, "", `table: 'public."OutboxMessages"'`, "table: 'none.*'")
	d.Do(0, "run --adopt-slot --until-lsn "+d.Postgres().WALEnd(), "no table matches")
	d.MustHave("1")
	if problems, all := d.Commands().Doctor(0); len(problems) == 0 || !strings.Contains(all, "no table matches the pattern none.*") {
		t.Errorf("doctor says %s", all)
	}

	// Only the stream has this one.
	d.Postgres().AwaitNoWalsender()
	d.Exec(`CREATE TABLE outboxmessages ` + world.DeskTable + `; INSERT INTO outboxmessages VALUES (2, 'k', '2'); DROP TABLE outboxmessages`)
	d.Drain(1, "table public.outboxmessages is not published")
}

func TestTheOutboxIsRenamedWithoutCheckpoints(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), world.WithoutCheckpoints)
	w.Exec("ALTER TABLE outbox RENAME TO events")
	if err := setup.Run(t.Context(), w.Open(), func(string) {}); err == nil || !strings.Contains(err.Error(), "the publication has public.events") {
		t.Errorf("init ends with %v", err)
	}
	mustLack((&world.Desk{World: w}), "outbox")
}
