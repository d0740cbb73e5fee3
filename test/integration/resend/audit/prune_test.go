package audit

import (
	"fmt"
	"regexp"
	"strings"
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

// The writer is 12 hours behind UTC, so its rows look that much older than they are.
func TestPruneAllowsForAnyTimeZone(t *testing.T) {
	t.Parallel()
	const (
		zone   = "SET timezone = 'Etc/GMT+12';"
		hours  = "INSERT INTO outbox (type, at) SELECT h, now() - h * interval '1 hour' FROM unnest('{0,5,7,31}'::int[]) h;"
		left   = "SELECT string_agg(type, ' ' ORDER BY type::int) FROM outbox"
		ranges = ` PARTITION BY RANGE (at); CREATE TABLE rest PARTITION OF outbox DEFAULT;
			CREATE TABLE early PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (now() - interval '390 minutes');
			CREATE TABLE late PARTITION OF outbox FOR VALUES FROM (now() - interval '390 minutes') TO (now() + interval '1 hour')`
		// Only the row of 30 hours is sure to be older than 6 hours: the date of the other has not ended everywhere by then.
		days = `INSERT INTO outbox (type, at) VALUES (6, now() - interval '6 hours'), (30, now() - interval '30 hours')`
	)
	for name, c := range map[string]struct{ ageType, partitions, rows, want string }{
		"timestamptz": {"timestamptz", "", hours, "0 5"},
		"timestamp":   {"timestamp", "", hours, "0 5"},
		"domain":      {"nested", "", hours, "0 5"},
		"partitions":  {"timestamp", ranges, hours, "0 5"},
		"date":        {"date", "", days, "6"},
	} {
		for _, by := range []string{"prune", "keep"} {
			t.Run(name+"/"+by, func(t *testing.T) {
				t.Parallel()
				s := newShop(site.New(t), site.WAL)
				s.Exec(zone + `CREATE DOMAIN plain AS timestamp; CREATE DOMAIN nested AS plain;
					CREATE TABLE outbox (id uuid NOT NULL DEFAULT gen_random_uuid(), seq bigserial, aggregatetype text DEFAULT 'order',
					aggregateid text DEFAULT 'k', type text, payload json DEFAULT '1', at ` + c.ageType + ")" + c.partitions)
				s.start()
				s.Exec(zone + c.rows)
				s.CaughtUp()
				if by == "keep" {
					s.bridge.Stop()
					s.Use(audited, timed, site.Keys{Database: "keep: 6h"})
					s.stream()
				}
				site.Await(t, "the old rows to go", func() error {
					if by == "prune" {
						s.Do(0, "prune --keep 6h")
					}
					got := s.Query(left)
					if !strings.HasPrefix(got, c.want) {
						t.Fatalf("the rows that are left are %q hours old, want %q", got, c.want)
					}
					if got != c.want {
						return fmt.Errorf("the rows that are left are %q hours old, want %q", got, c.want)
					}
					return nil
				})
				if name == "partitions" {
					s.AwaitQuery("true", "SELECT to_regclass('early') IS NULL AND to_regclass('late') IS NOT NULL")
				}
				if got := s.audit(0); got.Unknown != 0 {
					t.Errorf("the audit has found %+v", got)
				}
			})
		}
	}
}
