package oncall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// routeByValue writes a configuration whose template matches every name, and in which large rows become dead letters.
func (d *desk) routeByValue(letters string) {
	d.rest = strings.Replace(kafkaKeys, "$NAME.dead", "$NAME."+letters+", max_record: 1KiB", 1)
	entry := d.entry("", dated+", on_poison: dead_letter, park_keys: true")
	d.configure(strings.Replace(entry, d.Name+".{aggregatetype}", "{aggregatetype}", 1))
}

func TestTheRowsOfDeletedLettersStay(t *testing.T) {
	t.Parallel()
	audited := variant{name: "audited", database: onKafka.database + ", audit: true"}
	large := strings.Repeat("1", 2000)
	for _, v := range []variant{onKafka, audited, polled} {
		for _, letters := range []string{"dead", "changed"} {
			t.Run(v.name+"/"+letters, func(t *testing.T) {
				d := deskApart(t, v)
				d.routeByValue("dead")
				d.Do(0, "init")
				bridge := d.Run()
				d.write(d.topic(), "a", large)
				d.write(d.topic(), "a", "2")
				d.write(d.topic(), "b", "3")
				d.expectIn("order", "3")
				d.AwaitDo(0, "prune --keep 1ms", "deleted 1 row")
				bridge.Stop()

				d.routeByValue(letters)
				d.deleteNamed(d.Name+".dead", false)
				if v == polled && letters == "changed" {
					d.Run().Exit(67, "init --accept-gap")
					d.Do(0, "init --accept-gap")
				}
				d.Run().AwaitState("streaming")
				d.pruneLeaves("outbox", large+" 2")
				d.Do(0, "repair --yes")
				d.pruneLeaves("outbox", large+" 2")
				if got := d.Do(0, "dlq list --json"); strings.Count(got, "\n") != 2 {
					t.Errorf("got the dead letters %s, want two again", got)
				}
			})
		}
	}
}

// This is the check in docs/reference/earlier-versions.md.
func TestLettersThatWereDeletedBeforeTheUpgrade(t *testing.T) {
	d := deskApart(t, onKafka)
	d.Binary = site.Release(t, "72e1db4f") // 0.7.0
	d.routeByValue("dead")
	d.Do(0, "init")
	bridge := d.Run()
	large := strings.Repeat("1", 2000)
	d.write(d.topic(), "a", large)
	d.write(d.topic(), "b", "2")
	d.expectIn("order", "2")
	bridge.Stop()
	d.deleteNamed(d.Name+".dead", false)
	bridge = d.Run()
	d.write(d.topic(), "b", "3")
	d.expectIn("order", "2 3")
	bridge.Stop()

	d.Binary = ""
	d.Run().AwaitState("streaming")
	d.Do(0, "repair --dry-run", "1 row")
	d.Do(0, "repair --yes")
	d.pruneLeaves("outbox", large)
}

// loseLegacy delivers an event to each of two topics. Then it deletes one topic, and lets the other record expire.
func (d *desk) loseLegacy() {
	d.routeByValue("dead")
	d.Do(0, "init")
	bridge := d.Run()
	d.write(d.Name+".legacy", "a", "1")
	d.write(d.topic(), "a", "2")
	d.Do(0, "reconcile")
	bridge.Stop()
	d.expire("order")
	d.deleteNamed(d.Name+".legacy", false)
}

func TestARepairSaysWhyTheDoubtIsWide(t *testing.T) {
	d := deskApart(t, onKafka)
	d.loseLegacy()
	bridge := d.Run()
	const plan = "repair --dry-run"
	d.Do(0, plan, "1 row will be published", "1 to "+d.Name+".legacy", "legacy was deleted")

	reader := d.Connect()
	_, err := reader.Exec(t.Context(), "BEGIN; SELECT 1")
	d.Check(err)
	d.Do(0, plan, "2 rows will be published", "1 to "+d.topic(), fmt.Sprint("process ", reader.PgConn().PID()), "if you wait")
	d.Check(reader.Close(t.Context()))

	d.Exec("UPDATE outbox SET type = type")
	d.Do(0, plan, "2 rows will be published", "an UPDATE or an ALTER TABLE")

	bridge.Stop()
	d.Exec("CREATE TABLE more (LIKE outbox INCLUDING ALL)")
	d.configure(strings.Replace(d.entry("", dated+"}, {table: more, topic: $NAME.more"), d.Name+".{aggregatetype}", "{aggregatetype}", 1))
	d.Do(0, "init")
	d.Run().AwaitState("streaming")
	d.Do(0, plan, "2 rows will be published", "before the present routing")
}

func TestStatusAdvisesNoRepairThatIsDone(t *testing.T) {
	t.Parallel()
	for _, v := range []variant{onKafka, polled} {
		t.Run(v.name, func(t *testing.T) {
			d := deskApart(t, v)
			d.loseLegacy()
			bridge := d.Run()
			bridge.AwaitOutput("the topic was deleted")
			d.Env = append(d.Env, "SITE_ADMIN="+bridge.Admin)
			d.AwaitDo(0, "status", "walferry repair") // the result of reconcile is from before the loss
			d.Do(0, "repair --yes", "published 1 row")
			if got := d.Do(0, "status"); strings.Contains(got, "walferry repair") {
				t.Fatalf("status still advises a repair: %s", got)
			}
			site.Await(t, "the page to drop the advice", func() error {
				if lost := bridge.AwaitStatus()["lost"]; lost != nil {
					return fmt.Errorf("got %v", lost)
				}
				return nil
			})
		})
	}
}
