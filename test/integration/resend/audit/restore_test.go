package audit

import (
	"net/http"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

const dropAllSlots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"

// stopAnd stops the bridge, and runs each statement in its own transaction.
func (s *shop) stopAnd(statements ...string) {
	s.bridge.Stop()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
	for _, sql := range statements {
		s.Exec(sql)
	}
}

func TestARepairSaysWhatTheSlotRepeats(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ damage, fix, twice string }{
		"table put back":      {"ALTER PUBLICATION p DROP TABLE outbox", "ALTER PUBLICATION p ADD TABLE outbox", "up to 4 of these"},
		"publication dropped": {"DROP PUBLICATION p", "SELECT", "up to 7 of these"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := webhookShop(alone(t), site.WAL)
			s.create("")
			s.start()
			s.stopAnd(insert("outbox", 4, 6), c.damage, insert("outbox", 3, 7), c.fix)
			s.Do(0, "repair --dry-run", "7 rows will be published", c.twice)
			s.Do(0, "repair --yes", "published 7 rows")
			s.stream()
			s.awaitBridge()
			s.expectEvents(11)
		})
	}
}

func TestARestorationEndsAtItsTimeout(t *testing.T) {
	t.Parallel()
	at := alone(t)
	endpoint := brokers.NewEndpoint(at, nil)
	endpoint.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int { return http.StatusServiceUnavailable })
	s := &shop{Deployment: &site.Deployment{Site: at, Source: site.WAL, Broker: endpoint}}
	s.create("")
	s.start()
	s.stopAnd(dropAllSlots, insert("outbox", 3, 7))
	s.Do(1, "repair --yes --timeout 10s", "3 rows will be published", "10s")
}

func TestARestorationNamesAnAlarmThatRemains(t *testing.T) {
	t.Parallel()
	s := webhookShop(alone(t), site.WAL)
	s.create("seq")
	s.start()
	s.Exec(staged + "INSERT INTO part (seq, at) VALUES (-1, " + hour(5) + "); ALTER TABLE outbox ATTACH PARTITION part FOR VALUES FROM (-1000) TO (0)")
	s.expectUnsent(1)
	s.stopAnd(dropAllSlots)
	s.Do(0, "repair --yes", "run `walferry repair` again")
	s.stream()
	s.Do(0, "repair --yes")
	s.expect(verdict{Verified: 1})
}

func TestAReplayOfWALWithoutItsPublicationNamesTheTable(t *testing.T) {
	t.Parallel()
	s := webhookShop(alone(t), site.WAL)
	s.create("")
	s.SetUp(audited, timed, site.Keys{Database: "retain: {max_age: 1h}"})
	s.stream()
	s.send(1, 5)
	s.Do(0, "checkpoint save start")
	s.stopAnd("DROP PUBLICATION p", insert("outbox", 3, 7))
	s.Do(0, "repair --yes")
	s.Do(1, "replay --from start --in-place", "cannot be replayed", "--from-table")
	s.Do(0, "replay --from-table --in-place")
}

// A new slot waits twice for open transactions, and ignores the commits during its first wait. Its snapshot can then have an xmin above its xmax.
func TestARowThatCommitsWhileANewSlotWaits(t *testing.T) {
	t.Parallel()
	s := webhookShop(alone(t), site.WAL)
	s.create("")
	s.start()
	s.send(10, 5)
	s.Do(0, "repair", "no row is missing")
	s.stopAnd(dropAllSlots)
	begin := func() (awaitSlot, end func()) {
		conn := s.Connect()
		tx, err := conn.Begin(t.Context())
		s.Check(err)
		var xid string
		s.Check(tx.QueryRow(t.Context(), "SELECT pg_current_xact_id()::text").Scan(&xid))
		awaitSlot = func() {
			s.AwaitQuery("1", "SELECT count(*) FROM pg_locks WHERE NOT granted AND transactionid::text = $1", xid)
		}
		return awaitSlot, func() { s.Check(tx.Commit(t.Context())) }
	}

	awaitFirst, endFirst := begin()
	recovery := s.Start("recover")
	awaitFirst()
	awaitSecond, endSecond := begin()
	s.Exec(insert("outbox", 1, 7))
	endFirst()
	awaitSecond()
	_, endThird := begin()
	endSecond()
	recovery.Exit(0)
	endThird()
	s.expectEvents(11)
}
