package tables

import (
	"cmp"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/world"
)

// newSite returns a desk whose only table is the one that `walferry init` creates.
func newSite(t *testing.T, admin string) *world.Desk {
	t.Helper()
	d := &world.Desk{World: world.Bare(t, admin, "", nil)}
	t.Cleanup(func() { d.Postgres().DropSlot(d.Prefix + "_retain") })
	list(d, "", "table: public.outbox")
	d.Do(0, "init")
	return d
}

// list stops the bridge, and writes a configuration with these entries of outbox. more has other keys of the database, each with a comma.
func list(d *world.Desk, more string, entries ...string) {
	d.T.Helper()
	d.Stop()
	for i, entry := range entries {
		entries[i] = "{topic: '@.{aggregatetype}', " + entry + "}"
	}
	d.Path = d.WithSources(more+"retain: {max_bytes: 1GiB}, outbox: ["+strings.Join(entries, ", ")+"]", "topics: {partitions: 1}, "+world.SmallRecords)
}

// eventIn writes a row whose payload is a number. column is the name of that.
func eventIn(d *world.Desk, table, column, value string) {
	d.T.Helper()
	d.Exec("INSERT INTO " + table + " (aggregatetype, aggregateid, type, " + column + ") VALUES ('t', 'k', 'T', '" + value + "')")
}

// withBacklog publishes event 1, and leaves event 2 in the slot.
func withBacklog(d *world.Desk) *world.Desk {
	d.T.Helper()
	eventIn(d, "outbox", "payload", "1")
	d.Drain(0)
	eventIn(d, "outbox", "payload", "2")
	return d
}

func TestTheStepsOfMigrations(t *testing.T) {
	world.Parallel(t)
	page, err := os.ReadFile(repo.Path("docs/guides/migrations.md"))
	if err != nil {
		t.Fatal(err)
	}
	sections := strings.Split(string(page), "\n### ")[1:]
	if len(sections) != 7 {
		t.Fatalf("found %d sections, want 7", len(sections))
	}
	for _, section := range sections {
		section, _, _ = strings.Cut(section, "\n## ")
		title, _, _ := strings.Cut(section, "\n")
		block := func(language string) string {
			var blocks []string
			for _, found := range regexp.MustCompile("(?s)```"+language+"\n(.*?)\n```").FindAllStringSubmatch(section, -1) {
				blocks = append(blocks, found[1])
			}
			return strings.Join(blocks, "\n")
		}
		t.Run(title, func(t *testing.T) {
			world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
				d := newSite(t, admin)
				d.Do(0, "checkpoint save start")
				withBacklog(d).Exec(block("sql"))
				edited := cmp.Or(block("yaml"), "table: public.outbox") // without a block, the entry stays as it is
				list(d, "", strings.ReplaceAll(edited, "\n", ", "))
				entry := d.Cfg.Databases[0].Outbox[0]
				d.Exec("ALTER TABLE " + entry.Table + " ADD IF NOT EXISTS type text")
				eventIn(d, entry.Table, entry.Columns[decode.RolePayload], "3")
				if commands := block("sh"); commands != "" {
					d.Drain(67, "replaced", "walferry repair")
					if strings.Contains(commands, "run --accept-gap") { // test/integration/scale/volume follows the other steps
						d.Do(0, "run --accept-gap --until-lsn "+d.Postgres().WALEnd())
						d.Postgres().AwaitNoWalsender()
					} else {
						d.Do(0, strings.TrimPrefix(commands, "walferry "))
					}
				}
				d.Drain(0)
				d.MustHave("1 2 3")
				d.Do(0, "replay --from start --in-place")
				d.MustHave("1 2 3 1 2 3")
				d.Stream()
				d.Do(0, "reconcile")
			})
		})
	}
}

func TestAColumnIsRenamedWhileTheBridgeRuns(t *testing.T) {
	world.Parallel(t)
	d := withBacklog(newSite(t, world.Newest(t)))
	d.Stream()
	d.Exec("ALTER TABLE outbox RENAME payload TO body")
	eventIn(d, "outbox", "body", "3")
	d.Exec("ALTER TABLE outbox RENAME body TO content")
	eventIn(d, "outbox", "content", "4")
	_ = d.Bridge.Cmd.Process.Kill() // it has halted, or will
	<-d.Bridge.Done
	d.Bridge = nil
	d.Postgres().AwaitNoWalsender()
	d.Drain(1, `no column`, "docs/guides/migrations.md")
	list(d, "", "table: public.outbox, columns: {payload: content}")
	d.Drain(65, "former_columns") // no configuration ever had body
	list(d, "", "table: public.outbox, columns: {payload: content}, former_columns: {content: body}")
	d.Drain(0)
	d.MustHave("1 2 3 4")
}

// A column that an earlier configuration read must not stand in for one that goes away later.
func TestAFormerColumnCountsOnlyForOlderRows(t *testing.T) {
	world.Parallel(t)
	d := withBacklog(newSite(t, world.Newest(t)))
	d.Exec("ALTER TABLE outbox ADD body json")
	list(d, "", "table: 'public.outbo*', columns: {payload: body}")
	eventIn(d, "outbox", "body", "3")
	d.Drain(0)
	d.Exec("ALTER TABLE outbox RENAME body TO content")
	eventIn(d, "outbox", "content", "4")
	d.Drain(65, "public.outbox.body")
	d.MustHave("1 2 3")
}

func TestDeadLettersOutliveAMigration(t *testing.T) {
	world.Parallel(t)
	d := newSite(t, world.Newest(t))
	list(d, "", "table: public.outbox, "+world.Parking)
	eventIn(d, "outbox", "payload", strings.Repeat("1", 3000))
	eventIn(d, "outbox", "payload", "2")
	d.Drain(0)
	d.Exec("ALTER TABLE outbox RENAME TO events; ALTER TABLE events RENAME payload TO body; ALTER TABLE events RENAME aggregateid TO key")
	d.Exec("INSERT INTO events (aggregatetype, key, type, body) VALUES ('t', 'k', 'T', '3')")
	entry := "table: public.events, columns: {payload: body, aggregateid: key}, " + world.Parking
	d.Path = d.WithSources("outbox: [{topic: '@.{aggregatetype}', "+entry+"}]", "topics: {partitions: 1}")
	d.Stream()
	d.Do(68, "reconcile --repair")
	d.MustHave("")
	d.Do(0, "dlq retry")
	d.MustHave("111 2 3")
	d.Do(0, "reconcile")
}

// The slot was made again by hand, so it has only the later rows.
func TestRecoverLeavesItsRowsToAKeptSlot(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			d := &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
			d.Cfg.Delivery = delivery
			t.Cleanup(func() { d.Postgres().DropSlot(d.Prefix + "_retain") })
			list(d, "", "table: public.outbox")
			d.Do(0, "init")
			withBacklog(d).LoseTheSlot()
			d.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.Prefix)
			early := d.Postgres().Another()
			d.Postgres().On(early, "BEGIN", "SELECT pg_current_xact_id()")
			eventIn(d, "outbox", "payload", "3")
			eventIn(d, "outbox", "payload", "4")
			d.Exec("DELETE FROM outbox WHERE payload::text = '3'")
			d.Postgres().On(early, "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('t', 'k', 'T', '5')", "COMMIT")
			d.Do(0, "recover", "2 rows are left to the slot")
			d.MustHave("1 2")
			d.Stream()
			d.MustHave("1 2 3 4 5")
		})
	}
}

// What was left to a slot does not count as delivered.
func TestAKeptSlotIsLostAfterARecovery(t *testing.T) {
	world.Parallel(t)
	d := withBacklog(newSite(t, world.Newest(t)))
	d.LoseTheSlot()
	d.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.Prefix)
	eventIn(d, "outbox", "payload", "3")
	d.Do(0, "recover", "1 row is left to the slot")
	d.LoseTheSlot()
	d.Do(0, "recover")
	d.MustHave("1 2 3")
}

// The row of an open dead letter is not delivered, whatever has happened to its columns.
func TestTheRowOfADeadLetterIsAltered(t *testing.T) {
	world.Parallel(t)
	for _, change := range []string{"DROP type", "ALTER payload TYPE jsonb"} {
		d := newSite(t, world.Newest(t))
		list(d, "", "table: public.outbox, on_poison: dead_letter")
		eventIn(d, "outbox", "payload", "["+strings.Repeat("1,", 1000)+"1]")
		d.Stream()
		d.Exec("ALTER TABLE outbox " + change)
		d.Do(68, "reconcile")
	}
}

// After a rewrite all rows look new, and only their places order them. VACUUM has given the newest row the first place.
func TestRecoverAfterARewrite(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 'one'", "2, 'k', 'old'")
	d.Exec("DELETE FROM a.outbox WHERE id = 1")
	d.Exec("VACUUM a.outbox")
	d.Write("a", "3, 'k', 'new'")
	d.Stream()
	d.CompactTo("new")
	d.LoseTheSlot()
	d.Write("a", "4, 'l', 'x'")
	d.Exec("ALTER TABLE a.outbox ADD n serial")
	d.Do(65, "recover", "rewritten", "outbox.order_column")
	d.Configure("order_column: id", "")
	d.Do(0, "recover")
	d.MustHave("new x")
}

const replaceOutbox = "ALTER TABLE a.outbox RENAME TO before; CREATE TABLE a.outbox " + world.DeskTable

func TestACompactedTopicAndAReplacedTable(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'gone', "+world.TooBig, "2, 'gone', NULL", "3, 'k', '1'")
	d.Stream()
	d.Stop()
	d.Write("a", "4, 'l', '2'")
	d.Exec(replaceOutbox)
	d.Write("a", "5, 'l', '3'")
	d.Exec("ALTER PUBLICATION walferry ADD TABLE a.outbox")
	d.Do(0, "recover")
	d.CompactTo("1 3")
	d.Configure("on_poison: dead_letter", "")
	d.Do(1, "dlq retry", "may have a newer value")
	d.MustHave("1 3")
}

// Only the slot has the older event.
func TestTheNewTableIsPublishedLate(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', '1'")
	d.Exec(replaceOutbox)
	d.Write("a", "2, 'k', '2'")
	d.Do(0, "init")
	d.Do(0, "recover")
	d.Stream()
	d.MustHave("1 2")
}

func TestDecisionsOutliveANewTypeOfThePayload(t *testing.T) {
	d := newSite(t, world.Newest(t))
	list(d, "", "table: public.outbox, on_poison: dead_letter")
	for _, member := range []string{"a", "b"} {
		eventIn(d, "outbox", "payload", `{"z":"\u00e9","`+member+`":"`+strings.Repeat("x", 2000)+`"}`)
	}
	d.Stream()
	d.Do(1, "dlq retry --discard "+d.FirstLetter())
	d.Stop()
	d.Exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
	d.Path = d.WithSources("outbox: [{table: public.outbox, topic: '@.{aggregatetype}', on_poison: dead_letter}]", "topics: {partitions: 1}")
	d.Stream()
	d.Do(68, "reconcile --repair", "1 row was discarded", "1 row is an open dead letter")
	d.MustHave("")
}

func TestADeadLetterWithoutARow(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig)
	d.Exec("DELETE FROM a.outbox")
	d.Stream()
	d.Do(0, "reconcile", "1 open dead letter has no row")
	d.LoseTheSlot()
	d.Do(1, "reconcile", "`walferry repair")
}

func TestABackfillLeavesOutTheNewerValueOfAKey(t *testing.T) {
	world.Parallel(t)
	d := &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
	t.Cleanup(func() { d.Postgres().DropSlot(d.Prefix + "_retain") })
	d.Exec("CREATE SCHEMA a; CREATE TABLE a.outbox " + world.DeskTable)
	d.Write("a", "1, 'k', 'old'", "2, 'k', 'new'", "3, 'l', 'x'")
	d.Configure("order_column: id", "")
	d.Kafka().NewTopic("t", 1, "cleanup.policy=compact")
	d.Do(0, "init --backfill --where id<>2", "1 event is left out as superseded")
	d.MustHave("x")
}
