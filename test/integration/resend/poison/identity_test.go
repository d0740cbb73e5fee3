package poison

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestRecoverTellsTenantsWithOneIDApart(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 'a'", "2, 'k', 'eq'")
	d.Stream()
	d.LoseTheSlot()
	d.Do(0, "recover") // from now on the rows of a are no candidates
	d.LoseTheSlot()
	d.Write("b", "1, 'k', 'b'", "2, 'k', 'eq'")
	d.Do(0, "recover")
	d.MustHave("a eq b eq")
	d.LateTenant("1, 'k', 'c'")
	d.Do(0, "reconcile --repair", "after later events")
	d.MustHave("a eq b eq c")
	d.Exec("DELETE FROM a.outbox WHERE id = 1")
	d.Do(0, "reconcile", "tables and topics agree")
	d.Exec("UPDATE b.outbox SET payload = 'new' WHERE id = 1")
	d.Do(68, "reconcile", "DO NOT AGREE")
	if c := world.Walferry(t, "doctor", "-c", d.Path); !strings.Contains(output(c), "other tables may use the ids of a.outbox") {
		t.Error("doctor does not name the ids")
	}
}

// output waits for the end of the process, whatever its exit code is.
func output(c *world.Command) string {
	<-c.Done
	return c.Stdout()
}

// Two databases publish to one topic. Their claim checks have the same value.
func TestRecoverTellsDatabasesApart(t *testing.T) {
	world.Parallel(t)
	const routing = "on_poison_kind: {too_large: claim_check}"
	first, second := world.NewDesk(t, routing, world.SmallRecords), &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
	second.Exec("CREATE SCHEMA a; CREATE TABLE a.outbox " + world.DeskTable)
	text, err := os.ReadFile(second.WithSources("outbox: [{table: a.outbox, topic: "+first.Prefix+".t, "+routing+"}]", world.SmallRecords))
	if err != nil {
		t.Fatal(err)
	}
	second.Path = world.WriteFile(t, strings.Replace(string(text), "name: shop", "name: other", 1))
	second.Do(0, "init")
	first.Write("a", "1, 'k', 'one'", "2, 'k', "+world.TooBig)
	first.Stream()
	second.LoseTheSlot()
	second.Write("a", "1, 'k', 'two'", "2, 'k', "+world.TooBig)
	second.Do(0, "recover")
	first.MustHave(`one {"s two {"s`)
	if got := world.Header(first.Records()[3], "walferry-database"); got != "other" {
		t.Errorf("the claim check names the database %q", got)
	}
}

func TestADiscardedIDCanBeWrittenAgain(t *testing.T) {
	d := world.NewDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', "+world.TooBig, "3, 'k', "+world.TooBig)
	d.Stream()
	letters := d.Kafka().DeadLetters()
	d.Do(0, fmt.Sprintf("dlq retry --discard %s,%s,%s", letters[0].Key, letters[1].Key, letters[2].Key))
	d.Configure("on_poison: dead_letter", "")
	d.LoseTheSlot()
	d.Exec("DELETE FROM a.outbox WHERE id < 3")
	d.Write("a", "1, 'k', 'ok'", "2, 'k', "+world.TooBig)
	d.Do(0, "recover")
	d.MustHave("ok BBB")
	d.Stream()
	d.Do(0, "reconcile --repair", "1 row was discarded")
	d.MustHave("ok BBB")
}

func TestRowsOfSeveralTablesKeepTheirOrder(t *testing.T) {
	world.Parallel(t)
	for name, c := range map[string]struct{ routing, columns, want string }{
		"by transaction":      {"on_poison: halt", "", "1 2 3 5 4"},
		"by one sequence":     {"order_column: id", "", "1 2 3 4 5"},
		"by a sequence each":  {"order_column: n", "ALTER TABLE a.outbox ADD n serial; ALTER TABLE b.outbox ADD n serial", "1 2 3 5 4"},
		"by columns of types": {"order_column: n", "ALTER TABLE a.outbox ADD n text; ALTER TABLE b.outbox ADD n timestamptz DEFAULT now()", "1 2 3 5 4"},
	} {
		t.Run(name, func(t *testing.T) {
			d := world.NewDesk(t, c.routing, "")
			d.Exec(c.columns)
			d.LoseTheSlot()
			for i, n := range []int{1, 2, 3, 5, 4} {
				d.Write([]string{"b", "a"}[i%2], fmt.Sprintf("%d, 'k', %[1]d", n))
			}
			d.Do(0, "recover")
			d.MustHave(c.want)
			d.Do(0, "replay --from-table --in-place")
			d.MustHave(c.want + " " + c.want)
		})
	}
}

func TestRecoverFindsRecordsWithATimeOfTheirOwn(t *testing.T) {
	d := world.NewDesk(t, "columns: {timestamp: at}", "")
	for minute := range 4 { // as if the bridge had run for minutes
		d.Postgres().WALEnd()
		d.Kafka().IndexNow(minute)
	}
	d.LoseTheSlot()
	d.Do(0, "recover") // its checkpoint has a snapshot after these
	open := d.Postgres().Another()
	d.Postgres().On(open, "BEGIN", "SELECT pg_current_xact_id()")
	d.Write("a", "1, 'k', 1", "2, 'k', 2")
	d.Stream()
	d.LoseTheSlot()
	d.Postgres().On(open, "COMMIT")
	d.Write("a", "3, 'k', 3")
	d.Do(0, "recover")
	d.MustHave("1 2 3")
}

// With another id than a UUID, the earlier record might be that of another producer.
func TestRecoverDoesNotRepeatARowInAnotherFormat(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Exec("ALTER TABLE a.outbox ALTER id TYPE uuid USING NULL; ALTER TABLE b.outbox ALTER id TYPE uuid USING NULL")
	d.Stream()
	d.Do(0, "checkpoint save before")
	d.Write("a", "gen_random_uuid(), 'k', 1")
	d.Write("b", "gen_random_uuid(), 'k', 2")
	d.Do(0, "reconcile --repair")
	d.Stop()
	d.Configure("format: envelope", "")
	d.Do(0, "recover --from before")
	d.MustHave("1 2")
}
