package integration

import (
	"strings"
	"testing"
)

func TestPruneKeepsRowsFromBeforeTheirPublication(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.lateTenant("1, 'k', 1")
	d.write("c", "2, 'k', 2")
	if said := d.pruneUntil("c", "1"); !strings.Contains(said, "kept 1 old rows that are not known to be delivered: `walferry reconcile --repair`") {
		t.Errorf("prune says %q", said)
	}
	// Both give the row the ID of a transaction that was streamed.
	d.exec("ALTER TABLE c.outbox ALTER id TYPE bigint")
	d.pruneUntil("c", "1")
	d.update("UPDATE c.outbox SET at = at")
	d.pruneUntil("c", "1")
	d.pruneUntil("c", "", "reconcile --repair")
	d.mustHave("2 1")
}

func TestPruneKeepsTheRowsOfAnAttachedPartition(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.exec("CREATE SCHEMA c; CREATE TABLE c.outbox " + deskTable + " PARTITION BY RANGE (at); ALTER PUBLICATION walferry ADD TABLE c.outbox")
	d.stream()
	d.exec("CREATE TABLE c.old " + deskTable + "; INSERT INTO c.old VALUES (1, 'k', 1)")
	d.exec("ALTER TABLE c.outbox ATTACH PARTITION c.old FOR VALUES FROM (MINVALUE) TO ('" + dateOf(20) + "')")
	d.write("c", "2, 'k', 2")
	d.pruneUntil("c", "1")
	d.pruneUntil("c", "", "reconcile --repair")
	d.mustHave("2 1")
}

func TestPruneKeepsWhatASkipHasLeftOut(t *testing.T) {
	d := deskOf(bareWorld(t, newest(t), windows1252, nil), "on_poison: halt", "")
	d.exec("BEGIN; INSERT INTO b.outbox VALUES (1, 'k', chr(129)); SAVEPOINT s; INSERT INTO a.outbox VALUES (2, 'k', 2); COMMIT")
	d.do(65, "run --until-lsn "+d.walEnd())
	d.awaitNoWalsender()
	d.do(0, "dlq skip "+d.positionOfPoison())
	d.write("a", "3, 'k', 3")
	d.pruneUntil("a", "2")
	d.do(68, "reconcile --repair", "Postgres cannot send it")
	d.mustHave("3 2")
	d.pruneUntil("b", "1")
	d.do(64, "settle")
	d.pruneUntil("b", "", "settle --assume-delivered")
}

func TestNoClaimCheckRefersToARowThatIsGone(t *testing.T) {
	d := newDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'k', "+tooBig, "3, 'k', 3")
	if said := d.pruneUntil("a", "1 2"); !strings.Contains(said, "kept 2 old rows of open dead letters: `walferry dlq retry`") {
		t.Errorf("prune says %q", said)
	}
	d.configure("on_poison: dead_letter, on_poison_kind: {too_large: claim_check}", smallRecords)
	d.exec("INSERT INTO a.outbox VALUES (4, 'k', " + tooBig + "); DELETE FROM a.outbox WHERE id IN (2, 4)")
	d.stream()
	d.do(1, "dlq retry", "1 published, 0 discarded, 2 left", "a row that is deleted")
	d.configure("on_poison: dead_letter", "")
	d.do(0, "dlq retry")
	d.mustHave(`3 {"s BBB BBB`)
	d.pruneUntil("a", "")
}

// What was streamed is proven without its record. What was not, is unknown: never pruned, and no agreement.
func TestExpiredRecords(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 1")
	d.stream()
	d.deleteRecords(d.prefix+".t", 0, 1)
	d.do(0, "reconcile", "walferry has recorded their delivery")
	d.lateTenant("2, 'k', 2")
	d.do(68, "reconcile --repair --json", `"verdict": "unknown"`, "walferry settle")
	d.pruneUntil("c", "2")
	d.pruneUntil("c", "", "settle --assume-delivered")
}

func TestPruneKeepsWhatReconcileHasFoundMissing(t *testing.T) {
	d := newDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 1")
	d.stream()
	d.stop()
	if _, err := d.kafkaAdmin().DeleteTopics(t.Context(), d.prefix+".t"); err != nil {
		t.Fatal(err)
	}
	d.stream()
	d.do(68, "reconcile")
	d.pruneUntil("a", "1")
	d.pruneUntil("a", "", "reconcile --repair")
	d.mustHave("1")
}

func TestPruneKeepsTheRowOfAnExpiredDeadLetter(t *testing.T) {
	d := newDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'l', 2")
	d.pruneUntil("a", "1")
	letters := d.deadLetters()
	d.deleteRecords(letters[0].Topic, 0, letters[len(letters)-1].Offset+1)
	d.pruneUntil("a", "1")
	d.configure("on_poison: dead_letter", "")
	d.pruneUntil("a", "", "reconcile --repair")
	d.mustHave("2 BBB")
	d.stop()
	d.write("a", "3, 'k', 3")
	d.pruneUntil("a", "")
}
