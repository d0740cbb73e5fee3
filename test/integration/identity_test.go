package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestRecoverTellsTenantsWithOneIDApart(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 'a'", "2, 'k', 'eq'")
	d.stream()
	d.loseTheSlot()
	d.do(0, "recover") // from now on the rows of a are no candidates
	d.loseTheSlot()
	d.write("b", "1, 'k', 'b'", "2, 'k', 'eq'")
	d.do(0, "recover")
	d.mustHave("a eq b eq")
	d.lateTenant("1, 'k', 'c'")
	d.do(0, "reconcile --repair", "after later events")
	d.mustHave("a eq b eq c")
	d.exec("DELETE FROM a.outbox WHERE id = 1")
	d.do(0, "reconcile", "tables and topics agree")
	d.exec("UPDATE b.outbox SET payload = 'new' WHERE id = 1")
	d.do(68, "reconcile", "DO NOT AGREE")
	if c := walferry(t, "doctor", "-c", d.path); !strings.Contains(c.output(), "other tables may use the ids of a.outbox") {
		t.Error("doctor does not name the ids")
	}
}

// output waits for the end of the process, whatever its exit code is.
func (c *command) output() string {
	<-c.done
	return c.stdout.String()
}

// Two databases publish to one topic. Their claim checks have the same value.
func TestRecoverTellsDatabasesApart(t *testing.T) {
	const routing = "on_poison_kind: {too_large: claim_check}"
	first, second := newDesk(t, routing, smallRecords), &desk{world: bareWorld(t, newest(t), "", nil)}
	second.exec("CREATE SCHEMA a; CREATE TABLE a.outbox " + deskTable)
	text, err := os.ReadFile(second.withSources("outbox: [{table: a.outbox, topic: "+first.prefix+".t, "+routing+"}]", smallRecords))
	if err != nil {
		t.Fatal(err)
	}
	second.path = writeFile(t, strings.Replace(string(text), "name: shop", "name: other", 1))
	second.do(0, "init")
	first.write("a", "1, 'k', 'one'", "2, 'k', "+tooBig)
	first.stream()
	second.loseTheSlot()
	second.write("a", "1, 'k', 'two'", "2, 'k', "+tooBig)
	second.do(0, "recover")
	first.mustHave(`one {"s two {"s`)
	if got := header(first.records()[3], "walferry-database"); got != "other" {
		t.Errorf("the claim check names the database %q", got)
	}
}

func TestADiscardedIDCanBeWrittenAgain(t *testing.T) {
	d := newDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'k', "+tooBig, "3, 'k', "+tooBig)
	d.stream()
	letters := d.deadLetters()
	d.do(0, fmt.Sprintf("dlq retry --discard %s,%s,%s", letters[0].Key, letters[1].Key, letters[2].Key))
	d.configure("on_poison: dead_letter", "")
	d.loseTheSlot()
	d.exec("DELETE FROM a.outbox WHERE id < 3")
	d.write("a", "1, 'k', 'ok'", "2, 'k', "+tooBig)
	d.do(0, "recover")
	d.mustHave("ok BBB")
	d.stream()
	d.do(0, "reconcile --repair", "1 rows were discarded")
	d.mustHave("ok BBB")
}

func TestRowsOfSeveralTablesKeepTheirOrder(t *testing.T) {
	for name, c := range map[string]struct{ routing, columns, want string }{
		"by transaction":      {"on_poison: halt", "", "1 2 3 5 4"},
		"by one sequence":     {"order_column: id", "", "1 2 3 4 5"},
		"by a sequence each":  {"order_column: n", "ALTER TABLE a.outbox ADD n serial; ALTER TABLE b.outbox ADD n serial", "1 2 3 5 4"},
		"by columns of types": {"order_column: n", "ALTER TABLE a.outbox ADD n text; ALTER TABLE b.outbox ADD n timestamptz DEFAULT now()", "1 2 3 5 4"},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t, c.routing, "")
			d.exec(c.columns)
			d.loseTheSlot()
			for i, n := range []int{1, 2, 3, 5, 4} {
				d.write([]string{"b", "a"}[i%2], fmt.Sprintf("%d, 'k', %[1]d", n))
			}
			d.do(0, "recover")
			d.mustHave(c.want)
			d.do(0, "replay --from-table --in-place")
			d.mustHave(c.want + " " + c.want)
		})
	}
}

func TestRecoverFindsRecordsWithATimeOfTheirOwn(t *testing.T) {
	d := newDesk(t, "columns: {timestamp: at}", "")
	for minute := range 4 { // as if the bridge had run for minutes
		d.walEnd()
		d.indexNow(minute)
	}
	d.loseTheSlot()
	d.do(0, "recover") // its checkpoint has a snapshot after these
	open := d.another()
	d.on(open, "BEGIN", "SELECT pg_current_xact_id()")
	d.write("a", "1, 'k', 1", "2, 'k', 2")
	d.stream()
	d.loseTheSlot()
	d.on(open, "COMMIT")
	d.write("a", "3, 'k', 3")
	d.do(0, "recover")
	d.mustHave("1 2 3")
}

func TestRecoverDoesNotRepeatARowInAnotherFormat(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.stream()
	d.do(0, "checkpoint save before")
	d.write("a", "1, 'k', 1")
	d.write("b", "2, 'k', 2")
	d.do(0, "reconcile --repair")
	d.stop()
	d.configure("format: envelope", "")
	d.do(0, "recover --from before")
	d.mustHave("1 2")
}
