package poison

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestNoCommandBringsAnOlderValueBack(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	d.Stream()
	d.Do(0, "checkpoint save start")
	d.Write("a", "1, 'k', 'old'", "2, 'gone', 'x'")
	middle := d.Postgres().WALEnd()
	d.Write("a", "3, 'k', 'new'", "4, 'gone', NULL")
	d.Stream()
	d.Do(0, "reconcile --repair")
	d.CompactTo("new")
	d.Unpublished()
	d.Do(0, "recover")
	d.MustHave("new")
	d.Stream()
	d.Do(0, "replay --in-place --from start --to-lsn "+middle, "2 events are left out as superseded")
	d.Do(0, "reconcile --repair")
	d.MustHave("new")
	d.Do(0, "replay --in-place --from-table")
	d.MustHave("new new")
}

// The slot still has an event that is older than one which the publication has left out.
func TestRecoverDrainsTheSlotBeforeACompactedTopic(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 'old'")
	d.Unpublished("2, 'k', 'new'", "3, 'l', 'x'")
	d.Write("a", "4, 'l', 'y'")
	d.Do(1, "replay --in-place --from-table", "run `walferry repair --config "+d.Path+"` first")
	d.Do(0, "repair --yes", "1 event is left out as superseded")
	d.PruneUntil("a", "", "reconcile --repair")
	d.MustHave("old y new")
}

// Once the tombstones are gone, only the rows say that the keys were deleted.
func TestRetryAndRepairDoNotReviveADeletedKey(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'l', "+world.TooBig)
	d.LateTenant("3, 'm', 'x'", "4, 'n', 'y'")
	d.Write("a", "5, 'k', NULL", "6, 'm', NULL", "7, 'other', 'z'")
	d.PruneUntil("a", "1 2 5 6")
	d.CompactTo("z")
	d.Configure("on_poison: dead_letter", "")
	d.Stream()
	d.Do(0, "dlq retry", "1 published", "1 more is closed as superseded")
	d.Do(0, "reconcile --repair", "2 rows are superseded")
	d.MustHave("z BBB y")
}

// The bridge publishes a newer value after the replay has read the topic, and before the replay's own record.
func TestAReplayRestoresAValueThatItHasOvertaken(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'first', 'x'", "2, 'k', 'old'")
	d.Stream()
	_, err := replay.FromTable(t.Context(), replay.Options{
		DB: d.Open(), Target: replay.Target{InPlace: true}, Say: func(string) {},
		Progress: func(events int64, _ float64) {
			if events == 1 {
				d.Write("a", "3, 'k', 'new'")
				d.Stream()
			}
		},
	})
	if got := d.Values(); err != nil || !strings.HasSuffix(got, "old new") || strings.Count(got, "new") != 2 {
		t.Errorf("the topic has %q, %v", got, err)
	}
}

// The transaction with the lower ID commits later, and the slot is lost in between.
func TestRecoverDoesNotTakeALateCommitForSuperseded(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	late := d.Postgres().Another()
	d.Postgres().On(late, "BEGIN", "SELECT pg_current_xact_id()")
	d.Write("a", "1, 'k', 'old'")
	d.Stream()
	d.LoseTheSlot()
	d.Postgres().On(late, "INSERT INTO a.outbox VALUES (2, 'k', 'new')", "COMMIT")
	d.Do(0, "recover")
	d.MustHave("old new")
}

func TestReconcileRefillsACompactedTopic(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", "")
	d.Write("a", "1, 'k', 'old'", "2, 'k', 'new'")
	d.Stream()
	d.Stop()
	if _, err := d.Kafka().Admin().DeleteTopics(t.Context(), d.Prefix+".t"); err != nil {
		t.Fatal(err)
	}
	d.Kafka().NewTopic("t", 1, "cleanup.policy=compact")
	d.Stream()
	d.Do(68, "reconcile --json", `"missing": 2`)
	d.PruneUntil("a", "1 2")
	d.Do(0, "reconcile --repair")
	d.MustHave("old new")
}

func TestAnUpdatedRowDoesNotPassForTheNewestValue(t *testing.T) {
	world.Parallel(t)
	t.Run("repair and replay", func(t *testing.T) {
		d := world.CompactedDesk(t, "on_poison: halt", "")
		d.LateTenant("1, 'k', 'old'")
		d.Write("c", "2, 'k', 'new'")
		d.Postgres().Update("UPDATE c.outbox SET at = at WHERE id = 1")
		d.Stream()
		d.Do(68, "reconcile --repair")
		d.Do(0, "replay --in-place --from-table")
		d.MustHave("new new")
	})
	t.Run("recover", func(t *testing.T) {
		d := world.CompactedDesk(t, "on_poison: halt", "")
		d.LoseTheSlot()
		d.Write("a", "1, 'k', 'old'", "2, 'k', 'new'")
		d.Postgres().Update("UPDATE a.outbox SET at = at WHERE id = 1")
		d.Do(65, "recover", "Set outbox.order_column")
		d.Configure("order_column: id", "")
		d.Do(0, "recover")
		d.MustHave("old new")
	})
}

// The bridge would publish the older value after the replay, and might park the newer one.
func TestNoReplayOfRowsPassesAHaltedBridge(t *testing.T) {
	world.Parallel(t)
	d := world.CompactedDesk(t, "on_poison: halt", world.SmallRecords)
	d.Write("a", "1, 'l', "+world.TooBig, "2, 'k', 'old'", "3, 'k', 'new'")
	d.Drain(65)
	d.Do(1, "replay --in-place --from-table", "halted")
	d.MustHave("")
}
