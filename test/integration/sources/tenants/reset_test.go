package tenants

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/replication"
)

const dropA = "DROP SCHEMA t_a CASCADE;"

func TestResetStopsNobody(t *testing.T) {
	for _, audits := range []bool{true, false} {
		t.Run(fmt.Sprint("audit=", audits), func(t *testing.T) {
			bothWays(t, "stopped", func(t *testing.T, stopped bool) {
				s := newSchemas(site.New(t), audits)
				s.migrate(stopped, eventSQL("t_a", "a2"), dropA+signUpSQL("t_a", "a3"), dropA+signUpSQL("t_a", "a4"))
				s.Exec(eventSQL("t_a", "a5") + eventSQL("t_b", "b2"))
				s.Expect("a1 a2 a3 a4 a5 b1 b2")
				kept := "a4" // the streak begins after it
				if audits {
					s.expectAudit(4, 0, 0)
					kept = ""
				}
				site.Await(t, "prune", func() error {
					s.Do(0, "prune --keep 1d")
					if got := s.Query("SELECT string_agg(payload, ' ') FROM (TABLE t_a.outbox UNION ALL TABLE t_b.outbox) o"); got != kept {
						return fmt.Errorf("got the rows %q, want %q", got, kept)
					}
					return nil
				})

				s.bridge.Stop()
				s.Exec(dropA + signUpSQL("t_a", "a6"))
				s.Do(0, "doctor")
			})
		})
	}
}

// The former table has delivered the very same row, so its totals would verify the copy.
func TestResetWithHistoryRaisesTheAlarm(t *testing.T) {
	bothWays(t, "stopped", func(t *testing.T, stopped bool) {
		s := newSchemas(site.New(t), true)
		s.migrate(stopped, eventSQL("t_a", "a2")+"CREATE TABLE backup AS TABLE t_a.outbox",
			dropA+createSQL("t_a")+"INSERT INTO t_a.outbox TABLE backup;"+publishSQL("t_a"))
		s.expectAudit(1, 0, 2)
		s.AwaitDo(0, "prune --keep 1d", "kept 2 old rows")
		s.Do(0, "settle --assume-delivered")
		s.Do(0, "audit")
		s.Expect("a1 a2 b1")
	})
}

func TestResetByRenames(t *testing.T) {
	bothWays(t, "stopped", func(t *testing.T, stopped bool) {
		s := newSchemas(site.New(t), true)
		s.migrate(stopped, "ALTER SCHEMA t_a RENAME TO away; ALTER SCHEMA t_b RENAME TO t_a; ALTER SCHEMA away RENAME TO t_b")
		s.expectAudit(0, 2, 0)
		s.migrate(stopped, dropA+"ALTER SCHEMA t_b RENAME TO t_a")
		s.expectAudit(0, 1, 0)
	})
}

// In one step, each of these resets stops all tenants.
func TestResetInTheTwoStepsOfTheGuide(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ remove, then string }{
		"renamed aside": {remove: "ALTER SCHEMA t_a RENAME TO t_old"},
		"archived":      {remove: "ALTER SCHEMA t_a RENAME TO archive"},
		"rewritten":     {remove: dropA, then: "ALTER TABLE t_a.outbox ALTER id TYPE text"},
		"rows deleted":  {remove: dropA, then: "DELETE FROM t_a.outbox"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSchemas(site.New(t), false)
			s.Exec(c.remove)
			s.bridge.AwaitOutput("the tables that match the patterns of outbox have changed")
			s.Exec(signUpSQL("t_a", "a2") + c.then)
			s.Do(0, "prune --keep 1d") // it waits until the bridge has found the table
			s.Exec(eventSQL("t_a", "a3"))
			s.Expect("a1 a2 a3 b1")
			s.bridge.Stop()
			s.start()
		})
	}
}

func TestResetWithoutEvidenceIsAGap(t *testing.T) {
	t.Parallel()
	seeded := dropA + createSQL("t_a") + eventSQL("t_a", "a2") + publishSQL("t_a")
	for name, c := range map[string]struct {
		audits, named bool
		sql           string
	}{
		"no audit":           {sql: seeded},
		"no index":           {audits: true, sql: seeded + "ALTER TABLE t_a.outbox DROP CONSTRAINT outbox_pkey"},
		"named table":        {audits: true, named: true, sql: seeded},
		"former table stays": {audits: true, sql: "ALTER SCHEMA t_a RENAME TO t_old;" + strings.TrimPrefix(seeded, dropA)},
		"put back":           {audits: true, sql: "ALTER PUBLICATION p DROP TABLE t_a.outbox;" + eventSQL("t_a", "a2") + publishSQL("t_a")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSchemas(site.New(t), c.audits)
			if c.named {
				s.read("t_a.outbox", "t_*.outbox")
				s.migrate(true)
			}
			s.Exec(c.sql)
			s.bridge.Exit(67, "t_a.outbox")
			s.Run().Exit(67, "t_a.outbox")
			s.Do(0, "repair --yes --backfill")
			if got := fmt.Sprintf("%s", s.Payloads()); !strings.Contains(got, "a2") {
				t.Errorf("got %s, want a2 too", got)
			}
			s.start()
		})
	}
}

func TestResetWithDeletedEarlyRowsIsAGap(t *testing.T) {
	t.Parallel()
	s := newSchemas(site.New(t), true)
	s.migrate(true, dropA+signUpSQL("t_a", "a2"), "DELETE FROM t_a.outbox")
	s.Expect("a1 a2 b1")
	s.bridge.Stop()
	for _, sql := range []string{dropA + createSQL("t_a"), eventSQL("t_a", "x1"), "DELETE FROM t_a.outbox", publishSQL("t_a")} {
		s.Exec(sql)
	}
	s.Do(1, "doctor", "another table has replaced it")
	s.Run().Exit(67, "t_a.outbox")
	s.Do(0, "repair --yes --backfill", "cannot publish deleted rows")
	s.start()
}

func TestResetTellsWhetherEarlyRowsRemain(t *testing.T) {
	t.Parallel()
	const (
		remove   = "DELETE FROM t_a.outbox"
		truncate = "TRUNCATE t_a.outbox"
		vacuum   = "VACUUM t_a.outbox"
		late     = "SET track_counts = off;" // the statistics of this session never arrive
		alter    = "ALTER TABLE t_a.outbox ALTER id TYPE text; GRANT ALL ON t_a.outbox TO PUBLIC; REVOKE ALL ON t_a.outbox FROM PUBLIC"
	)
	create := createSQL("t_a")
	publish := publishSQL("t_a")
	events := eventSQL("t_a", "a1") + eventSQL("t_a", "a2")
	partitioned := strings.TrimSuffix(create, ";") + " PARTITION BY RANGE (at); CREATE TABLE t_a.rest PARTITION OF t_a.outbox DEFAULT"
	remain := map[string][]string{
		"published at once": {create + publish, events, remove, truncate, alter},
		"empty":             {create, publish},
		"early rows":        {create, late + events, publish, "ALTER TABLE t_a.outbox ADD note text"},
		"updated":           {create, events + "UPDATE t_a.outbox SET type = 'x'", publish},
		"vacuumed":          {create, events, vacuum, publish},
		"partitioned":       {partitioned, events, publish},
	}
	removed := map[string][]string{
		"last row":             {create, events, remove + " WHERE payload = 'a2'", publish},
		"late statistics":      {create, late + events + remove, publish},
		"late, and later rows": {create, events, late + remove, late + publish + events},
		"late, and vacuumed":   {create, late + events + remove, vacuum, publish},
		"late, in a partition": {partitioned, late + events + remove, publish},
		"truncated":            {create, events, truncate, publish, events},
		"altered with ADD":     {create, events, remove, publish + alter},
	}
	for _, version := range []string{servers.PostgresVersions()[0], servers.NewestPostgres} {
		pg, err := site.SharedPostgres(version)
		if err != nil {
			t.Fatal(err)
		}
		s := site.On(t, pg)
		s.Exec("CREATE PUBLICATION p WITH (publish = 'insert', publish_via_partition_root)")
		conn := s.Connect()
		for want, cases := range map[bool]map[string][]string{true: remain, false: removed} {
			for name, transactions := range cases {
				s.Exec("DROP SCHEMA IF EXISTS t_a CASCADE")
				for _, sql := range transactions {
					s.Exec(sql)
				}
				site.Await(t, "the statistics", func() error {
					got, err := table.KeepsEarlyRows(t.Context(), conn, "p", replication.Table{Schema: "t_a", Name: "outbox"})
					s.Check(err)
					if got != want {
						return fmt.Errorf("version %s, %s: got %t, want %t", version, name, got, want)
					}
					return nil
				})
			}
		}
	}
}

func TestResetTellsWhetherRowsFollowedThePublication(t *testing.T) {
	t.Parallel()
	const trigger = `CREATE FUNCTION joins() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN
		ALTER PUBLICATION p ADD TABLE t_a.outbox; GRANT USAGE ON SCHEMA t_a TO PUBLIC; END$$;
		CREATE EVENT TRIGGER joins ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION joins()`
	create := createSQL("t_a")
	publish := publishSQL("t_a")
	event := eventSQL("t_a", "a1")
	partitioned := strings.TrimSuffix(create, ";") + " PARTITION BY RANGE (at);"
	inSavepoint := func(sql string) string { return "DO $$BEGIN " + sql + " EXCEPTION WHEN duplicate_object THEN END$$;" }
	followed := map[string][]string{
		"empty":                    {create, publish},
		"one transaction":          {create + publish + event},
		"three transactions":       {create, publish, event},
		"event in a savepoint":     {create + publish + inSavepoint(event)},
		"published in a savepoint": {create + inSavepoint(publish) + event},
		"created in a savepoint":   {inSavepoint(create+publish) + event},
		"trigger":                  {trigger, create + event},
		"partition":                {partitioned + publish + "CREATE TABLE t_a.rest PARTITION OF t_a.outbox DEFAULT;" + event},
	}
	for n := range 16 {
		followed[fmt.Sprint("trigger, and a later event as command ", n)] = []string{trigger, create, strings.Repeat("INSERT INTO other VALUES (1);", n) + event}
	}
	early := map[string][]string{
		"one transaction":          {create + event + publish + event},
		"two transactions":         {create + event, "INSERT INTO other VALUES (1); INSERT INTO other VALUES (1);" + publish},
		"three transactions":       {create, event, publish},
		"event in a savepoint":     {create + inSavepoint(event) + "CREATE INDEX ON t_a.outbox (id);" + publish},
		"published in a savepoint": {create + event + inSavepoint(publish)},
		"rewritten":                {create + event + publish, "ALTER TABLE t_a.outbox ALTER id TYPE text"},
		"updated":                  {create + event + publish + "UPDATE t_a.outbox SET type = 'x'"},
		"under another name":       {signUpSQL("draft", "a1"), "ALTER SCHEMA draft RENAME TO t_a"},
		"attached":                 {createSQL("draft") + eventSQL("draft", "a1"), partitioned + publish + "ALTER TABLE t_a.outbox ATTACH PARTITION draft.outbox DEFAULT"},
	}
	for _, version := range []string{servers.PostgresVersions()[0], servers.NewestPostgres} {
		pg, err := site.SharedPostgres(version)
		if err != nil {
			t.Fatal(err)
		}
		s := site.On(t, pg)
		s.Exec("CREATE PUBLICATION p WITH (publish = 'insert', publish_via_partition_root); CREATE TABLE other (n int)")
		conn := s.Connect()
		for want, cases := range map[bool]map[string][]string{true: followed, false: early} {
			for name, transactions := range cases {
				s.Exec("DROP FUNCTION IF EXISTS joins CASCADE; DROP SCHEMA IF EXISTS t_a, draft CASCADE")
				for _, sql := range transactions {
					s.Exec(sql)
				}
				got, err := table.FollowedPublication(t.Context(), conn, "p", replication.Table{Schema: "t_a", Name: "outbox"})
				if got != want || err != nil {
					t.Errorf("Postgres %s, %s: got %t and %v, want %t", version, name, got, err, want)
				}
			}
		}
	}
}

func TestResetOfAPartitionedTable(t *testing.T) {
	t.Parallel()
	s := newSchemas(site.New(t), true)
	partitioned := dropA + strings.TrimSuffix(createSQL("t_a"), ";") + " PARTITION BY RANGE (at); CREATE TABLE t_a.rest PARTITION OF t_a.outbox DEFAULT;"
	s.migrate(false, partitioned+publishSQL("t_a")+eventSQL("t_a", "a2"))
	s.expectAudit(2, 0, 0)
	s.migrate(false, partitioned+eventSQL("t_a", "x1")+publishSQL("t_a"))
	s.expectAudit(1, 0, 1)
}

// A restore from a dump also creates the publication again.
func TestResetOfTheWholeDatabaseMakesNoTableNew(t *testing.T) {
	t.Parallel()
	s := newSchemas(site.New(t), true)
	s.bridge.Stop()
	s.Exec("CREATE TABLE backup AS TABLE t_a.outbox; DROP SCHEMA t_a, t_b CASCADE;" + createSQL("t_a") + "INSERT INTO t_a.outbox TABLE backup")
	s.Exec("DROP PUBLICATION p; CREATE PUBLICATION p FOR TABLE t_a.outbox WITH (publish = 'insert')")
	s.Run().Exit(67, "the publication was recreated")
	s.Run("--accept-gap").AwaitState("streaming")
	s.expectAudit(0, 1, 0)
}
