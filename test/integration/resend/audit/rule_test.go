package audit

import (
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// webhookShop returns a shop whose broker cannot be read back.
func webhookShop(s *site.Site, source site.Source) *shop {
	return &shop{Deployment: &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}}
}

func (s *shop) expectEvents(want int) {
	s.T.Helper()
	if got := len(s.Broker.Messages()); got != want {
		s.T.Fatalf("the broker has %d events, want %d", got, want)
	}
}

func TestADeletionInOnePeriodExcusesNoSurplusInAnother(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.New(t), site.Marking)
	s.create("")
	s.start()
	s.send(5, 1)
	s.send(1, 5)
	s.expect(verdict{Verified: 6})
	s.Exec(insert("outbox", 3, 5) + "UPDATE outbox SET status = 'sent'; DELETE FROM outbox WHERE at = " + hour(1))
	s.expectAlarm("3 unsent rows", 5)
	id := s.Query("SELECT id FROM outbox ORDER BY seq DESC LIMIT 1")
	if find := s.Start("find", id); find.Wait() == 0 || !strings.Contains(find.Output(), "walferry repair") {
		t.Errorf("find says:\n%s", find.Output())
	}

	const plan = "4 rows will be published, of which 1 may be a repeat"
	s.Do(0, "repair --dry-run", plan)
	s.Do(64, "repair", plan, "add --yes")
	s.expectEvents(6)
	s.Do(0, "repair --yes", plan, "published 4 rows")
	s.expectEvents(10)
	s.expect(verdict{Verified: 4})
	s.Do(0, "find "+id, "delivered")
	s.Do(0, "repair", "no row is missing")
	s.pruneUntil("0")
}

func TestAnAlarmStaysWhenItsRowsAreDeleted(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.start()
		s.send(3, 5)
		s.smuggle()
		s.expect(verdict{Unsent: 1})
		s.Exec("DELETE FROM outbox")
		const gone = "at least 1 unsent row of table public.outbox from 2020-01-01 05:30 to 2020-01-01 05:31 UTC was deleted"
		s.Do(exitUnsent, "audit", gone)
		s.Do(64, "repair", gone)
		s.Do(0, "repair --yes", gone)
		s.expect(verdict{})
	})
}

func TestErasedRowsAreChangedAndNotUnsent(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.New(t), site.WAL)
	s.create("")
	s.start()
	s.send(3, 5)
	s.send(2, 7)
	s.Exec("UPDATE outbox SET payload = NULL WHERE seq = 1")
	s.expect(verdict{Verified: 5, Changed: 1})
	s.Do(1, "doctor", "were changed after they were sent")
	s.Exec("UPDATE outbox SET payload = '1', at = " + hour(9) + " WHERE seq = 4") // as an upsert does
	s.expect(verdict{Verified: 3, Unknown: 2, Changed: 3})
	s.Do(0, "repair", "no row is missing")
	s.expectEvents(5)
	s.pruneUntil("0")
}

// The ids agree, but one of the rows is an INSERT that the slot did not send.
func TestARowThatWasReplacedWhileDetachedStays(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.New(t), site.WAL)
	s.create("seq")
	s.start()
	s.send(3, 5)
	s.Exec(`ALTER TABLE outbox DETACH PARTITION rest;
		WITH old AS (DELETE FROM rest WHERE seq = 1 RETURNING id, at) INSERT INTO rest (id, at, payload) SELECT id, at, '"other"' FROM old`)
	s.Exec("ALTER TABLE outbox ATTACH PARTITION rest DEFAULT")
	s.AwaitDo(0, "prune --keep 1d", "deleted 0 rows", "kept 3 old rows not known to be delivered")
}

func TestARepairByTheAuditTellsPrune(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.On(t, site.Postgres(t, servers.PostgresOptions{})), site.WAL)
	s.create("seq")
	s.start()
	s.send(1, 7)
	s.Exec(staged + fillPart)
	s.Exec(attach)
	s.Do(0, "audit --repair", "rows published: 2")
	if out := s.Do(0, "doctor"); strings.Contains(out, "walferry repair") {
		t.Errorf("doctor still advises a repair:\n%s", out)
	}
	s.Do(0, "prune --keep 1d", "deleted 3 rows")
}

func TestVerifiedRowsGoWhileLeftOutRowsStay(t *testing.T) {
	t.Parallel()
	s := webhookShop(site.On(t, site.Postgres(t, servers.PostgresOptions{})), site.WAL)
	s.create("")
	s.Exec("CREATE INDEX ON outbox (at);" + insert("outbox", 2, 1))
	s.Use(audited, timed, keeping)
	s.Do(0, "init --no-backfill", "They are left out")
	s.Exec(insert("outbox", 20, 5))
	s.Exec("UPDATE outbox SET type = 'handled'; UPDATE outbox SET payload = NULL WHERE seq = 1")
	s.stream()
	s.AwaitQuery("2", "SELECT count(*) FROM outbox")
	const kept = "2 old rows that walferry has left out"
	s.AwaitDo(0, "status", "old rows remain", "not all: 2 rows", kept, "walferry settle")
	s.Do(1, "doctor", kept)
	if got := s.bridge.Metric(`walferry_prune_kept_rows{database="` + s.Name + `",reason="left_out"}`); got != "2" {
		t.Errorf("walferry_prune_kept_rows is %q", got)
	}
	s.Do(0, "repair", "no row is missing")
	s.expectEvents(20)
	s.Do(0, "settle --assume-delivered")
	s.pruneUntil("0")
}

func TestKeepNamesAPreparedTransactionThatHoldsRows(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_prepared_transactions": "1"}})
	s := webhookShop(site.On(t, pg), site.WAL)
	s.create("")
	s.SetUp(audited, timed, keeping)
	other := site.On(t, pg)
	other.Exec("BEGIN; CREATE TABLE forgotten (); PREPARE TRANSACTION 'forgotten'")
	rollBack := sync.OnceFunc(func() { other.Exec("ROLLBACK PREPARED 'forgotten'") })
	defer rollBack() // or the clean-up would wait for it
	s.Exec(insert("outbox", 3, 5))
	s.stream()
	s.AwaitDo(0, "status", "not all: 3 rows", "ROLLBACK PREPARED 'forgotten'")
	rollBack()
	s.AwaitQuery("0", "SELECT count(*) FROM outbox")
}

func TestARepairPublishesWhatTheBrokerHasLost(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.start()
		s.send(3, 5)
		s.expect(verdict{Verified: 3})
		s.bridge.Stop()
		s.deleteEvents()
		s.Do(0, "init")
		s.stream()
		s.AwaitDo(0, "repair --dry-run", "3 rows will be published, of which 3 may be repeats")
		s.Do(0, "prune --keep 1d", "deleted 0 rows")
		s.Do(0, "repair --yes", "published 3 rows")
		s.pruneUntil("0")
	})
}
