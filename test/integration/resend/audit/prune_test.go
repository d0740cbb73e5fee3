package audit

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var keeping = site.Keys{Database: "keep: 7d"}

// asRole makes the configuration use a role of its own, which init creates.
func (s *shop) asRole(keys ...site.Keys) {
	admin := s.DSN
	s.DSN = s.DSNOf(s.Name)
	s.Use(keys...)
	s.DSN = admin
}

func TestKeepDeletesWithTheRightsThatInitGives(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.create("")
		s.asRole(audited, timed, keeping)
		s.Do(0, "init --json --admin-dsn "+s.DSN, "SELECT, DELETE")
		s.Exec(insert("outbox", 3, 5) + "INSERT INTO outbox DEFAULT VALUES")
		s.stream()
		s.AwaitQuery("1", "SELECT count(*) FROM outbox")
		s.awaitBridge()
		s.expect(verdict{Verified: 1})
		if got := len(s.Broker.Messages()); got != 4 {
			s.T.Errorf("got %d events, want 4", got)
		}

		s.bridge.Stop()
		s.Exec("REVOKE DELETE ON outbox FROM " + s.Name + ";" + insert("outbox", 1, 5))
		s.stream()
		s.bridge.AwaitState("streaming", "permission denied")
		if got := s.bridge.Metric(`walferry_prune_failed{database="` + s.Name + `"}`); got != "1" {
			s.T.Errorf("walferry_prune_failed is %q", got)
		}
		s.Start("doctor").AwaitOutput("GRANT SELECT, DELETE")
	})
}

func TestPruneNeedsNoMoreRightsThanWithoutTheAudit(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.asRole(audited, timed)
		s.Do(0, "init --admin-dsn "+s.DSN)
		s.Exec("REVOKE SELECT ON outbox FROM " + s.Name + "; GRANT SELECT (ctid, xmin, tableoid, at), DELETE ON outbox TO " + s.Name)
		s.stream()
		s.send(2, 5)
		s.Do(1, "audit", "may not read it", "GRANT SELECT")
		s.pruneUntil("0")
	})
}

func TestKeepGivesWayToAWriter(t *testing.T) {
	t.Parallel()
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{})), site.WAL)
	s.create("")
	s.SetUp(audited, timed, keeping)
	s.Exec(insert("outbox", 3, 5))
	service := s.Connect()
	_, err := service.Exec(t.Context(), "BEGIN; SELECT FROM outbox WHERE seq = 3 FOR UPDATE")
	s.Check(err)
	s.stream()
	s.bridge.AwaitOutput("has given way")
	_, err = service.Exec(t.Context(), "SELECT FROM outbox FOR UPDATE; COMMIT")
	s.Check(err)
	s.AwaitQuery("0", "SELECT count(*) FROM outbox")
}

func TestADroppedPartitionLeavesTheTotals(t *testing.T) {
	with(t, []site.Source{site.WAL, site.Marking}, func(s *shop) {
		s.create("at")
		s.Exec(`CREATE TABLE early PARTITION OF outbox FOR VALUES FROM ('2020-01-01 00:00Z') TO ('2020-01-01 06:00Z');
			CREATE TABLE late PARTITION OF outbox FOR VALUES FROM ('2020-01-01 06:00Z') TO ('2020-01-02Z')`)
		s.start()
		s.send(2, 5)
		s.send(2, 7)
		s.smuggle()
		s.AwaitDo(0, "prune --keep 1d", "dropped 1 partition")
		s.send(1, 7)
		s.expect(verdict{Verified: 1, Unsent: 1})
		s.expectAlarm("1 unsent row", 5)
	})
}

// pruneUpTo starts a prune, and holds it before it deletes the row with that seq, until resume is called.
func (s *shop) pruneUpTo(seq string) (prune *site.Process, resume func()) {
	s.Exec(`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$BEGIN PERFORM pg_advisory_xact_lock(1); RETURN OLD; END$$;
		CREATE TRIGGER hold BEFORE DELETE ON outbox FOR EACH ROW WHEN (OLD.seq = ` + seq + `) EXECUTE FUNCTION hold()`)
	holder := s.Connect()
	_, err := holder.Exec(s.T.Context(), "SELECT pg_advisory_lock(1)")
	s.Check(err)
	prune = s.Start("prune", "--keep", "1d")
	s.AwaitQuery("1", "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted")
	return prune, func() { s.Check(holder.Close(s.T.Context())) }
}

// withTwoPartitions returns a shop on a server of its own. The partition a has two delivered rows of hour 5, and rest has three.
func withTwoPartitions(t *testing.T, source site.Source) *shop {
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{})), source)
	s.create("seq")
	s.Exec("CREATE TABLE a PARTITION OF outbox FOR VALUES FROM (1) TO (3)")
	s.start()
	s.send(5, 5)
	return s
}

func TestAKilledPruneCausesNoAlarm(t *testing.T) {
	t.Parallel()
	s := withTwoPartitions(t, site.WAL)
	prune, resume := s.pruneUpTo("4")
	prune.Kill()
	resume()
	s.expect(verdict{Unknown: 3})
	s.pruneUntil("0")
}

// The rows of another table look old and marked. It takes the name of a partition after the comparison.
func TestPruneDeletesOnlyRowsThatItHasCompared(t *testing.T) {
	t.Parallel()
	s := withTwoPartitions(t, site.Marking)
	s.Exec(staged + fillPart + "UPDATE part SET status = 'sent'")
	prune, resume := s.pruneUpTo("1")
	s.Exec("ALTER TABLE rest RENAME TO former; ALTER TABLE part RENAME TO rest")
	resume()
	prune.Exit(0, "deleted 2 rows")
	if got := s.Query("SELECT count(*) FROM rest"); got != "2" {
		t.Errorf("%s of 2 rows are left", got)
	}
}

func TestKeepNamesTheStatementsThatLetItDropPartitions(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("at")
		s.Exec("CREATE TABLE early PARTITION OF outbox FOR VALUES FROM ('2020-01-01 00:00Z') TO ('2020-01-01 06:00Z')")
		s.asRole(audited, timed, keeping)
		s.Do(0, "init --admin-dsn "+s.DSN)
		s.Exec(insert("outbox", 2, 5))
		s.stream()
		said := s.AwaitDo(0, "status", "OWNER TO")
		s.Exec(regexp.MustCompile(`ALTER TABLE .*;`).FindString(said))
		s.AwaitQuery("true", "SELECT to_regclass('early') IS NULL")
	})
}

func TestRowsThatATriggerKeepsAreReported(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.Exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER refuse BEFORE DELETE ON outbox FOR EACH ROW WHEN (old.seq <= 3) EXECUTE FUNCTION refuse()`)
		s.start(site.Keys{Database: "keep: 1d"})
		s.send(5, 5)
		s.pruneUntil("3")
		s.Do(0, "prune --keep 1d --json", `"kept_rows": 3`, `"not_deleted"`)
		site.Await(s.T, "walferry_prune_kept_rows", func() error {
			if got := s.bridge.Metric(`walferry_prune_kept_rows{database="` + s.Name + `",reason="not_deleted"}`); got != "3" {
				return fmt.Errorf("got %q, want 3", got)
			}
			return nil
		})
		s.AwaitDo(0, "status", "3 old rows that DELETE has not removed")
		s.expect(verdict{Verified: 3})
		s.Exec("DROP TRIGGER refuse ON outbox")
		s.pruneUntil("0")
	})
}
