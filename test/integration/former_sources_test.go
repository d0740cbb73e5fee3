package integration

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// forgetSources leaves what a version without the memory of sources would have stored.
func (d *desk) forgetSources() {
	d.t.Helper()
	o := d.wiring()
	if err := state.Put(d.t.Context(), wiring.State(o), o.CheckpointKey()+"/sources/1", nil); err != nil {
		d.t.Fatal(err)
	}
}

// withAndWithoutMemory runs a test on a site with a backlog, and on one that has just been upgraded.
func withAndWithoutMemory(t *testing.T, test func(d *desk)) {
	t.Run("remembered", func(t *testing.T) { test(newSite(t, newest(t)).withBacklog()) })
	t.Run("upgraded", func(t *testing.T) {
		d := newSite(t, newest(t)).withBacklog()
		d.forgetSources()
		test(d)
	})
}

func (d *desk) mustLack(table string) {
	d.t.Helper()
	if d.query("SELECT (to_regclass($1) IS NULL)::text", table) != "true" {
		d.t.Errorf("table %s exists", table)
	}
}

func TestTheOutboxMovesWithABacklog(t *testing.T) {
	withAndWithoutMemory(t, func(d *desk) {
		d.list("", "table: public.outbox_v2")
		d.do(0, "init", "table public.outbox was an outbox")
		d.event("outbox_v2", "payload", "3")
		for range 2 {
			d.drain(1, "in table public.outbox, which an earlier configuration published", "public.outbox_v2", "ignore.tables")
		}
		d.mustHave("1")
		if problems, all := d.doctor(0); !strings.Contains(all, "table public.outbox was an outbox") || len(problems) == 0 {
			d.t.Errorf("doctor says %s", all)
		}
		d.list("", "table: public.outbox_v2", "table: public.outbox")
		d.drain(0)
		d.mustHave("1 2 3")

		// Once it is drained, it may leave. A service that still writes to it stops the bridge.
		d.list("", "table: public.outbox_v2")
		d.event("outbox_v2", "payload", "4")
		d.drain(0)
		d.event("outbox", "payload", "5")
		d.event("outbox_v2", "payload", "6")
		d.drain(1, "in table public.outbox")
		d.list("ignore: {tables: [outbox]}, ", "table: public.outbox_v2")
		d.drain(0, "its events are left out")
		d.mustHave("1 2 3 4 6")
	})
}

func TestTheOldOutboxIsDroppedWithABacklog(t *testing.T) {
	d := newSite(t, newest(t))
	d.do(0, "checkpoint save start")
	d.withBacklog().exec("DROP TABLE outbox")
	d.list("", "table: public.outbox_v2")
	d.do(0, "init")
	d.event("outbox_v2", "payload", "3")
	d.drain(1, "public*.outbox")
	if _, all := d.doctor(0); !strings.Contains(all, "unknown whether the slot still has rows of public.outbox") {
		t.Errorf("doctor says %s", all)
	}
	d.list("", "table: public.outbox_v2", "table: 'public*.outbox'")
	d.drain(0, "no table matches")
	d.mustHave("1 2 3")
	d.list("", "table: public.outbox_v2")
	d.do(0, "replay --from start --in-place", "table public.outbox: its events are left out")
	d.mustHave("1 2 3 3")
}

func TestRecoverAfterTheOutboxHasMoved(t *testing.T) {
	d := newSite(t, newest(t)).withBacklog()
	d.list("", "table: public.outbox_v2")
	d.do(0, "init")
	d.loseTheSlot()
	d.event("outbox_v2", "payload", "3")
	d.do(1, "recover", "table public.outbox was an outbox", "may not have been published")
	d.list("", "table: public.outbox_v2", "table: public.outbox")
	d.do(0, "recover")
	d.mustHave("1 2 3")
}

func TestTheOutboxIsRenamed(t *testing.T) {
	withAndWithoutMemory(t, func(d *desk) {
		d.exec("CREATE SCHEMA moved; ALTER TABLE outbox RENAME TO events; ALTER TABLE events SET SCHEMA moved")
		d.event("moved.events", "payload", "3")
		const renamed = "does not exist: it is now called moved.events"
		d.drain(1, renamed, "replace public.outbox by")
		d.do(1, "init", renamed, "replace public.outbox by")
		d.do(1, "doctor", renamed, "replace public.outbox by")
		d.mustLack("outbox")

		// A migration tool creates the table again.
		d.exec("CREATE TABLE outbox (LIKE moved.events INCLUDING ALL); ALTER PUBLICATION walferry ADD TABLE outbox")
		d.drain(67)
		d.do(0, "recover")
		d.drain(1, "in table moved.events, which was an outbox under the name public.outbox")
		d.list("", "table: public.outbox", "table: moved.events")
		d.drain(0)
		d.mustHave("1 2 3")
	})
}

func TestTenantsAreRenamedAndDropped(t *testing.T) {
	d := &desk{world: bareWorld(t, newest(t), "", nil)}
	t.Cleanup(func() { d.dropSlot(d.prefix + "_retain") })
	tenant := func(name string) {
		d.exec("CREATE SCHEMA " + name + "; CREATE TABLE " + name + ".outbox " + deskTable)
	}
	tenant("t_a")
	tenant("t_b")
	d.exec("CREATE PUBLICATION walferry FOR ALL TABLES")
	d.list("", "table: 't_*.outbox'")
	d.do(0, "init")
	d.write("t_a", "1, 'k', '1'")
	d.exec("DROP SCHEMA t_a CASCADE; ALTER SCHEMA t_b RENAME TO away")
	d.write("away", "2, 'k', '2'")
	d.drain(1, "in table away.outbox, which was an outbox under the name t_b.outbox")
	d.exec("ALTER SCHEMA away RENAME TO t_b")
	d.drain(0)
	d.mustHave("1 2")

	// This one has its name only between two looks at the catalog.
	tenant("t_c")
	d.write("t_c", "3, 'k', '3'")
	d.exec("ALTER SCHEMA t_c RENAME TO gone")
	d.drain(0)
	d.write("gone", "4, 'k', '4'")
	d.drain(1, "gone.outbox", "t_c.outbox")
	d.list("ignore: {tables: [gone.*]}, ", "table: 't_*.outbox'")
	tenant("other")
	d.write("other", "5, 'k', '5'")
	d.drain(0, "table other.outbox", "it has the columns of an outbox")
	d.mustHave("1 2 3")
}

func TestAPrefixLeavesTheConfiguration(t *testing.T) {
	d := newSite(t, newest(t))
	emit := func(prefix, value string) {
		d.exec(`SELECT pg_logical_emit_message(true, $1, '{"id":"e`+value+`","aggregatetype":"t","aggregateid":"k","payload":`+value+`}')`, prefix)
	}
	prefixes := func(list string) string {
		return "messages: [{topic: '@.t', prefix: " + strings.ReplaceAll(list, " ", "}, {topic: '@.t', prefix: ") + "}], "
	}
	d.list(prefixes("outbox"), "table: public.outbox")
	emit("outbox", "1")
	d.drain(0)
	emit("outbox", "2")
	emit("new", "3")
	for _, messages := range []string{prefixes("new"), "", "messages: {prefix: ''}, "} {
		d.list(messages, "table: public.outbox")
		d.drain(1, "which an earlier configuration published", "ignore.prefixes")
	}
	d.list(prefixes("outbox new"), "table: public.outbox")
	d.drain(0)
	emit("outbox", "4")
	emit("new", "5")
	d.list(prefixes("new")+"ignore: {prefixes: [outbox]}, ", "table: public.outbox")
	d.drain(0, "its events are left out")
	d.mustHave("1 2 3 5")
}

func TestNamesThatDifferByCaseOrQuotes(t *testing.T) {
	d := &desk{world: bareWorld(t, newest(t), "", nil)}
	t.Cleanup(func() { d.dropSlot(d.prefix + "_retain") })
	d.exec(`CREATE TABLE "OutboxMessages" ` + deskTable + `; CREATE PUBLICATION walferry FOR ALL TABLES`)
	d.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.prefix)
	d.exec(`INSERT INTO "OutboxMessages" VALUES (1, 'k', '1')`)
	for _, name := range []string{"public.outbox*", "public.outboxmessages", `public."OutboxMessages"`, `"Public".OutboxMessages`} {
		d.list("", "table: '"+name+"'")
		for _, command := range []string{"init --no-backfill", "run --adopt-slot", "doctor"} {
			d.do(1, command, "table public.OutboxMessages is not published", "differs only by case or quotes")
		}
	}
	d.list("", `table: 'public."Other"'`)
	d.do(1, "init", "without quotes")
	if n := d.query("SELECT count(*)::text FROM pg_tables WHERE schemaname = 'public'"); n != "1" {
		t.Errorf("%s tables, want 1", n)
	}
	d.list("", "table: public.OutboxMessages", "table: 'none.*'")
	d.do(0, "run --adopt-slot --until-lsn "+d.walEnd(), "no table matches")
	d.mustHave("1")
	if problems, all := d.doctor(0); len(problems) == 0 || !strings.Contains(all, "no table matches the pattern none.*") {
		t.Errorf("doctor says %s", all)
	}

	// Only the stream has this one.
	d.awaitNoWalsender()
	d.exec(`CREATE TABLE outboxmessages ` + deskTable + `; INSERT INTO outboxmessages VALUES (2, 'k', '2'); DROP TABLE outboxmessages`)
	d.drain(1, "table public.outboxmessages is not published")
}

func TestTheOutboxIsRenamedWithoutCheckpoints(t *testing.T) {
	w := newWorld(t, newest(t), withoutCheckpoints)
	w.exec("ALTER TABLE outbox RENAME TO events")
	if err := setup.Run(t.Context(), w.wiring(), func(string) {}); err == nil || !strings.Contains(err.Error(), "the publication has public.events") {
		t.Errorf("init ends with %v", err)
	}
	(&desk{world: w}).mustLack("outbox")
}
