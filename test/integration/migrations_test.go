package integration

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
)

// newSite returns a desk whose only table is the one that `walferry init` creates.
func newSite(t *testing.T, admin string) *desk {
	t.Helper()
	d := &desk{world: bareWorld(t, admin, "", nil)}
	t.Cleanup(func() { d.dropSlot(d.prefix + "_retain") })
	d.list("", "table: public.outbox")
	d.do(0, "init")
	return d
}

// list stops the bridge, and writes a configuration with these entries of outbox. more has other keys of the database, each with a comma.
func (d *desk) list(more string, entries ...string) {
	d.t.Helper()
	d.stop()
	for i, entry := range entries {
		entries[i] = "{topic: '@.{aggregatetype}', " + entry + "}"
	}
	d.path = d.withSources(more+"retain: {max_bytes: 1GiB}, outbox: ["+strings.Join(entries, ", ")+"]", "topics: {partitions: 1}, "+smallRecords)
}

// event writes a row whose payload is a number. column is the name of that.
func (d *desk) event(table, column, value string) {
	d.t.Helper()
	d.exec("INSERT INTO " + table + " (aggregatetype, aggregateid, type, " + column + ") VALUES ('t', 'k', 'T', '" + value + "')")
}

// drain runs a bridge up to the end of WAL.
func (d *desk) drain(code int, parts ...string) {
	d.t.Helper()
	d.do(code, "run --until-lsn "+d.walEnd(), parts...)
	d.awaitNoWalsender()
}

// withBacklog publishes event 1, and leaves event 2 in the slot.
func (d *desk) withBacklog() *desk {
	d.t.Helper()
	d.event("outbox", "payload", "1")
	d.drain(0)
	d.event("outbox", "payload", "2")
	return d
}

func TestTheStepsOfMigrations(t *testing.T) {
	page, err := os.ReadFile("../../docs/migrations.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := strings.Split(string(page), "\n### ")[1:]
	if len(sections) != 7 {
		t.Fatalf("found %d sections, want 7", len(sections))
	}
	for _, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		block := func(language string) string {
			found := regexp.MustCompile("(?s)```" + language + "\n(.*?)\n```").FindStringSubmatch(section)
			if found == nil {
				return ""
			}
			return found[1]
		}
		t.Run(title, func(t *testing.T) {
			onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
				d := newSite(t, admin)
				d.do(0, "checkpoint save start")
				d.withBacklog().exec(block("sql"))
				d.list("", strings.ReplaceAll(block("yaml"), "\n", ", "))
				entry := d.cfg.Databases[0].Outbox[0]
				d.exec("ALTER TABLE " + entry.Table + " ADD IF NOT EXISTS type text")
				d.event(entry.Table, entry.Columns[decode.RolePayload], "3")
				if command, ok := strings.CutPrefix(block("sh"), "walferry "); ok {
					d.drain(67, "replaced", "walferry recover")
					d.do(0, command)
				}
				d.drain(0)
				d.mustHave("1 2 3")
				d.do(0, "replay --from start --in-place")
				d.mustHave("1 2 3 1 2 3")
				d.stream()
				d.do(0, "reconcile")
			})
		})
	}
}

func TestAColumnIsRenamedWhileTheBridgeRuns(t *testing.T) {
	d := newSite(t, newest(t)).withBacklog()
	d.stream()
	d.exec("ALTER TABLE outbox RENAME payload TO body")
	d.event("outbox", "body", "3")
	d.exec("ALTER TABLE outbox RENAME body TO content")
	d.event("outbox", "content", "4")
	_ = d.bridge.cmd.Process.Kill() // it has halted, or will
	<-d.bridge.done
	d.bridge = nil
	d.awaitNoWalsender()
	d.drain(1, `no column`, "docs/migrations.md")
	d.list("", "table: public.outbox, columns: {payload: content}")
	d.drain(65, "former_columns") // no configuration ever had body
	d.list("", "table: public.outbox, columns: {payload: content}, former_columns: {content: body}")
	d.drain(0)
	d.mustHave("1 2 3 4")
}

// A column that an earlier configuration read must not stand in for one that goes away later.
func TestAFormerColumnCountsOnlyForOlderRows(t *testing.T) {
	d := newSite(t, newest(t)).withBacklog()
	d.exec("ALTER TABLE outbox ADD body json")
	d.list("", "table: 'public.outbo*', columns: {payload: body}")
	d.event("outbox", "body", "3")
	d.drain(0)
	d.exec("ALTER TABLE outbox RENAME body TO content")
	d.event("outbox", "content", "4")
	d.drain(65, "public.outbox.body")
	d.mustHave("1 2 3")
}

func TestDeadLettersOutliveAMigration(t *testing.T) {
	d := newSite(t, newest(t))
	d.list("", "table: public.outbox, "+parking)
	d.event("outbox", "payload", strings.Repeat("1", 3000))
	d.event("outbox", "payload", "2")
	d.drain(0)
	d.exec("ALTER TABLE outbox RENAME TO events; ALTER TABLE events RENAME payload TO body; ALTER TABLE events RENAME aggregateid TO key")
	d.exec("INSERT INTO events (aggregatetype, key, type, body) VALUES ('t', 'k', 'T', '3')")
	entry := "table: public.events, columns: {payload: body, aggregateid: key}, " + parking
	d.path = d.withSources("outbox: [{topic: '@.{aggregatetype}', "+entry+"}]", "topics: {partitions: 1}")
	d.stream()
	d.do(68, "reconcile --repair")
	d.mustHave("")
	d.do(0, "dlq retry")
	d.mustHave("111 2 3")
	d.do(0, "reconcile")
}

// The slot was made again by hand, so it has only the later rows.
func TestRecoverLeavesItsRowsToAKeptSlot(t *testing.T) {
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			d := &desk{world: bareWorld(t, newest(t), "", nil)}
			d.cfg.Delivery = delivery
			t.Cleanup(func() { d.dropSlot(d.prefix + "_retain") })
			d.list("", "table: public.outbox")
			d.do(0, "init")
			d.withBacklog().loseTheSlot()
			d.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.prefix)
			early := d.another()
			d.on(early, "BEGIN", "SELECT pg_current_xact_id()")
			d.event("outbox", "payload", "3")
			d.event("outbox", "payload", "4")
			d.exec("DELETE FROM outbox WHERE payload::text = '3'")
			d.on(early, "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('t', 'k', 'T', '5')", "COMMIT")
			d.do(0, "recover", "2 of these are left to the slot")
			d.mustHave("1 2")
			d.stream()
			d.mustHave("1 2 3 4 5")
		})
	}
}

// What was left to a slot does not count as delivered.
func TestAKeptSlotIsLostAfterARecovery(t *testing.T) {
	d := newSite(t, newest(t)).withBacklog()
	d.loseTheSlot()
	d.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.prefix)
	d.event("outbox", "payload", "3")
	d.do(0, "recover", "1 of these are left to the slot")
	d.loseTheSlot()
	d.do(0, "recover")
	d.mustHave("1 2 3")
}

// The row of an open dead letter is not delivered, whatever has happened to its columns.
func TestTheRowOfADeadLetterIsAltered(t *testing.T) {
	for _, change := range []string{"DROP type", "ALTER payload TYPE jsonb"} {
		d := newSite(t, newest(t))
		d.list("", "table: public.outbox, on_poison: dead_letter")
		d.event("outbox", "payload", "["+strings.Repeat("1,", 1000)+"1]")
		d.stream()
		d.exec("ALTER TABLE outbox " + change)
		d.do(68, "reconcile")
	}
}

// After a rewrite all rows look new, and only their places order them. VACUUM has given the newest row the first place.
func TestRecoverAfterARewrite(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 'one'", "2, 'k', 'old'")
	d.exec("DELETE FROM a.outbox WHERE id = 1")
	d.exec("VACUUM a.outbox")
	d.write("a", "3, 'k', 'new'")
	d.stream()
	d.compactTo("new")
	d.loseTheSlot()
	d.write("a", "4, 'l', 'x'")
	d.exec("ALTER TABLE a.outbox ADD n serial")
	d.do(65, "recover", "rewritten", "outbox.order_column")
	d.configure("order_column: id", "")
	d.do(0, "recover")
	d.mustHave("new x")
}

const replaceOutbox = "ALTER TABLE a.outbox RENAME TO before; CREATE TABLE a.outbox " + deskTable

func TestACompactedTopicAndAReplacedTable(t *testing.T) {
	d := compactedDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'gone', "+tooBig, "2, 'gone', NULL", "3, 'k', '1'")
	d.stream()
	d.stop()
	d.write("a", "4, 'l', '2'")
	d.exec(replaceOutbox)
	d.write("a", "5, 'l', '3'")
	d.exec("ALTER PUBLICATION walferry ADD TABLE a.outbox")
	d.do(0, "recover")
	d.compactTo("1 3")
	d.configure("on_poison: dead_letter", "")
	d.do(1, "dlq retry", "may have a newer value")
	d.mustHave("1 3")
}

// Only the slot has the older event.
func TestTheNewTableIsPublishedLate(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', '1'")
	d.exec(replaceOutbox)
	d.write("a", "2, 'k', '2'")
	d.do(0, "init")
	d.do(0, "recover")
	d.stream()
	d.mustHave("1 2")
}

func TestDecisionsOutliveANewTypeOfThePayload(t *testing.T) {
	d := newSite(t, newest(t))
	d.list("", "table: public.outbox, on_poison: dead_letter")
	for _, member := range []string{"a", "b"} {
		d.event("outbox", "payload", `{"z":"\u00e9","`+member+`":"`+strings.Repeat("x", 2000)+`"}`)
	}
	d.stream()
	d.do(1, "dlq retry --discard "+d.firstLetter())
	d.stop()
	d.exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
	d.path = d.withSources("outbox: [{table: public.outbox, topic: '@.{aggregatetype}', on_poison: dead_letter}]", "topics: {partitions: 1}")
	d.stream()
	d.do(68, "reconcile --repair", "1 rows were discarded", "1 rows are open dead letters")
	d.mustHave("")
}

func TestADeadLetterWithoutARow(t *testing.T) {
	d := newDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig)
	d.exec("DELETE FROM a.outbox")
	d.stream()
	d.do(0, "reconcile", "1 open dead letters have no row")
	d.loseTheSlot()
	d.do(1, "reconcile", "`walferry recover`")
}

func TestABackfillLeavesOutTheNewerValueOfAKey(t *testing.T) {
	d := &desk{world: bareWorld(t, newest(t), "", nil)}
	t.Cleanup(func() { d.dropSlot(d.prefix + "_retain") })
	d.exec("CREATE SCHEMA a; CREATE TABLE a.outbox " + deskTable)
	d.write("a", "1, 'k', 'old'", "2, 'k', 'new'", "3, 'l', 'x'")
	d.configure("order_column: id", "")
	d.newTopic("t", 1, "cleanup.policy=compact")
	d.do(0, "init --backfill --where id<>2", "1 events are left out as superseded")
	d.mustHave("x")
}
