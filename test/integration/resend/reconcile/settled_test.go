package reconcile

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestPruneKeepsRowsFromBeforeTheirPublication(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.LateTenant("1, 'k', 1")
	d.Write("c", "2, 'k', 2")
	if said := d.PruneUntil("c", "1"); !strings.Contains(said, "kept 1 old row not known to be delivered: `walferry repair") {
		t.Errorf("prune says %q", said)
	}
	// Both give the row the ID of a transaction that was streamed.
	d.Exec("ALTER TABLE c.outbox ALTER id TYPE bigint")
	d.PruneUntil("c", "1")
	d.Postgres().Update("UPDATE c.outbox SET at = at")
	d.PruneUntil("c", "1")
	d.PruneUntil("c", "", "reconcile --repair")
	d.MustHave("2 1")
}

func TestPruneKeepsTheRowsOfAnAttachedPartition(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Exec("CREATE SCHEMA c; CREATE TABLE c.outbox " + world.DeskTable + " PARTITION BY RANGE (at); ALTER PUBLICATION walferry ADD TABLE c.outbox")
	d.Stream()
	d.Exec("CREATE TABLE c.old " + world.DeskTable + "; INSERT INTO c.old VALUES (1, 'k', 1)")
	d.Exec("ALTER TABLE c.outbox ATTACH PARTITION c.old FOR VALUES FROM (MINVALUE) TO ('" + dateOf(20) + "')")
	awaitLog(d, added) // all that the partition has until then is in doubt
	d.Write("c", "2, 'k', 2")
	d.PruneUntil("c", "1")
	d.PruneUntil("c", "", "reconcile --repair")
	d.MustHave("2 1")
}

func TestPruneKeepsWhatASkipHasLeftOut(t *testing.T) {
	world.Parallel(t)
	d := world.DeskOf(world.Bare(t, world.Newest(t), world.Windows1252, nil), "on_poison: halt", "")
	d.Exec("BEGIN; INSERT INTO b.outbox VALUES (1, 'k', chr(129)); SAVEPOINT s; INSERT INTO a.outbox VALUES (2, 'k', 2); COMMIT")
	d.Do(65, "run --until-lsn "+d.Postgres().WALEnd())
	d.Postgres().AwaitNoWalsender()
	d.Do(0, "dlq skip "+d.Commands().PositionOfPoison())
	d.Write("a", "3, 'k', 3")
	d.PruneUntil("a", "2")
	d.Do(68, "reconcile --repair", "Postgres cannot send it")
	d.MustHave("3 2")
	d.PruneUntil("b", "1")
	d.Do(64, "settle")
	d.PruneUntil("b", "", "settle --assume-delivered")
}

func TestNoClaimCheckRefersToARowThatIsGone(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', "+world.TooBig, "3, 'k', 3")
	if said := d.PruneUntil("a", "1 2"); !strings.Contains(said, "kept 2 old rows of open dead letters: `walferry dlq retry") {
		t.Errorf("prune says %q", said)
	}
	d.Configure("on_poison: dead_letter, on_poison_kind: {too_large: claim_check}", world.SmallRecords)
	d.Exec("INSERT INTO a.outbox VALUES (4, 'k', " + world.TooBig + "); DELETE FROM a.outbox WHERE id IN (2, 4)")
	d.Stream()
	d.Do(1, "dlq retry", "1 published, 0 discarded, 2 left", "a row that is deleted")
	d.Configure("on_poison: dead_letter", "")
	d.Do(0, "dlq retry")
	d.MustHave(`3 {"s BBB BBB`)
	d.PruneUntil("a", "")
}

// What was streamed is proven without its record. What was not, is unknown: never pruned, and no agreement.
func TestExpiredRecords(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 1")
	d.Stream()
	deleteRecords(d.World, d.Prefix+".t", 0, 1)
	d.Do(0, "reconcile", "walferry has recorded its delivery")
	d.LateTenant("2, 'k', 2")
	d.Do(68, "reconcile --repair --json", `"verdict": "unknown"`, "walferry settle")
	d.PruneUntil("c", "2")
	d.PruneUntil("c", "", "settle --assume-delivered")
}

func TestPruneKeepsWhatReconcileHasFoundMissing(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 1")
	d.Stream()
	d.Stop()
	if _, err := d.Kafka().Admin().DeleteTopics(t.Context(), d.Prefix+".t"); err != nil {
		t.Fatal(err)
	}
	d.Stream()
	d.Do(68, "reconcile")
	d.PruneUntil("a", "1")
	d.PruneUntil("a", "", "reconcile --repair")
	d.MustHave("1")
}

func TestPruneKeepsTheRowOfAnExpiredDeadLetter(t *testing.T) {
	d := world.NewDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'l', 2")
	d.PruneUntil("a", "1")
	letters := d.Kafka().DeadLetters()
	deleteRecords(d.World, letters[0].Topic, 0, letters[len(letters)-1].Offset+1)
	d.PruneUntil("a", "1")
	d.Configure("on_poison: dead_letter", "")
	d.PruneUntil("a", "", "reconcile --repair")
	d.MustHave("2 BBB")
	d.Stop()
	d.Write("a", "3, 'k', 3")
	d.PruneUntil("a", "")
}
