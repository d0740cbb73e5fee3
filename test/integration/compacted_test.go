package integration

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/ops/replay"
)

// compactedDesk is newDesk with a compacted topic, whose tombstones go at the next compaction.
func compactedDesk(t *testing.T, routing, kafka string) *desk {
	t.Helper()
	d := newDesk(t, routing, kafka)
	d.newTopic("t", 1, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1", "segment.bytes=1048576")
	return d
}

// compactTo fills segments until the broker has compacted the topic to these values.
func (d *desk) compactTo(want string) {
	d.t.Helper()
	p, filler := d.publisher(), make([]byte, 600<<10)
	_, _ = rand.Read(filler)
	tick := time.Tick(500 * time.Millisecond)
	await(d.t, "compaction", func() error {
		<-tick
		p.append(&kgo.Record{Topic: d.prefix + ".t", Key: []byte("filler"), Value: filler})
		if p.flush(); d.values() != want {
			return fmt.Errorf("the topic has %q, want %q", d.values(), want)
		}
		return nil
	})
}

func TestNoCommandBringsAnOlderValueBack(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	d.stream()
	d.do(0, "checkpoint save start")
	d.write("a", "1, 'k', 'old'", "2, 'gone', 'x'")
	middle := d.walEnd()
	d.write("a", "3, 'k', 'new'", "4, 'gone', NULL")
	d.stream()
	d.do(0, "reconcile --repair")
	d.compactTo("new")
	d.unpublished()
	d.do(0, "recover")
	d.mustHave("new")
	d.stream()
	d.do(0, "replay --in-place --from start --to-lsn "+middle, "2 events are left out as superseded")
	d.do(0, "reconcile --repair")
	d.mustHave("new")
	d.do(0, "replay --in-place --from-table")
	d.mustHave("new new")
}

// The slot still has an event that is older than one which the publication has left out.
func TestRecoverDrainsTheSlotBeforeACompactedTopic(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 'old'")
	d.unpublished("2, 'k', 'new'", "3, 'l', 'x'")
	d.write("a", "4, 'l', 'y'")
	d.do(1, "replay --in-place --from-table", "run `walferry recover` first")
	d.do(0, "recover", "1 events are left out as superseded")
	d.pruneUntil("a", "", "reconcile --repair")
	d.mustHave("old y new")
}

// Once the tombstones are gone, only the rows say that the keys were deleted.
func TestRetryAndRepairDoNotReviveADeletedKey(t *testing.T) {
	d := compactedDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'l', "+tooBig)
	d.lateTenant("3, 'm', 'x'", "4, 'n', 'y'")
	d.write("a", "5, 'k', NULL", "6, 'm', NULL", "7, 'other', 'z'")
	d.pruneUntil("a", "1 2 5 6")
	d.compactTo("z")
	d.configure("on_poison: dead_letter", "")
	d.stream()
	d.do(0, "dlq retry", "1 published", "1 more are closed as superseded")
	d.do(0, "reconcile --repair", "2 rows are superseded")
	d.mustHave("z BBB y")
}

// The bridge publishes a newer value after the replay has read the topic, and before the replay's own record.
func TestAReplayRestoresAValueThatItHasOvertaken(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'first', 'x'", "2, 'k', 'old'")
	d.stream()
	_, err := replay.FromTable(t.Context(), replay.Options{
		Options: d.wiring(), Target: replay.Target{InPlace: true}, Say: func(string) {},
		Progress: func(events int64, _ float64) {
			if events == 1 {
				d.write("a", "3, 'k', 'new'")
				d.stream()
			}
		},
	})
	if got := d.values(); err != nil || !strings.HasSuffix(got, "old new") || strings.Count(got, "new") != 2 {
		t.Errorf("the topic has %q, %v", got, err)
	}
}

// The transaction with the lower ID commits later, and the slot is lost in between.
func TestRecoverDoesNotTakeALateCommitForSuperseded(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	late := d.another()
	d.on(late, "BEGIN", "SELECT pg_current_xact_id()")
	d.write("a", "1, 'k', 'old'")
	d.stream()
	d.loseTheSlot()
	d.on(late, "INSERT INTO a.outbox VALUES (2, 'k', 'new')", "COMMIT")
	d.do(0, "recover")
	d.mustHave("old new")
}

func TestReconcileRefillsACompactedTopic(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", "")
	d.write("a", "1, 'k', 'old'", "2, 'k', 'new'")
	d.stream()
	d.stop()
	if _, err := d.kafkaAdmin().DeleteTopics(t.Context(), d.prefix+".t"); err != nil {
		t.Fatal(err)
	}
	d.newTopic("t", 1, "cleanup.policy=compact")
	d.stream()
	d.do(68, "reconcile --json", `"missing": 2`)
	d.pruneUntil("a", "1 2")
	d.do(0, "reconcile --repair")
	d.mustHave("old new")
}

func TestAnUpdatedRowDoesNotPassForTheNewestValue(t *testing.T) {
	t.Run("repair and replay", func(t *testing.T) {
		d := compactedDesk(t, "on_poison: halt", "")
		d.lateTenant("1, 'k', 'old'")
		d.write("c", "2, 'k', 'new'")
		d.update("UPDATE c.outbox SET at = at WHERE id = 1")
		d.stream()
		d.do(68, "reconcile --repair")
		d.do(0, "replay --in-place --from-table")
		d.mustHave("new new")
	})
	t.Run("recover", func(t *testing.T) {
		d := compactedDesk(t, "on_poison: halt", "")
		d.loseTheSlot()
		d.write("a", "1, 'k', 'old'", "2, 'k', 'new'")
		d.update("UPDATE a.outbox SET at = at WHERE id = 1")
		d.do(65, "recover", "Set outbox.order_column")
		d.configure("order_column: id", "")
		d.do(0, "recover")
		d.mustHave("old new")
	})
}

// The bridge would publish the older value after the replay, and might park the newer one.
func TestNoReplayOfRowsPassesAHaltedBridge(t *testing.T) {
	d := compactedDesk(t, "on_poison: halt", smallRecords)
	d.write("a", "1, 'l', "+tooBig, "2, 'k', 'old'", "3, 'k', 'new'")
	d.drain(65)
	d.do(1, "replay --in-place --from-table", "halted")
	d.mustHave("")
}
