package audit

import (
	"regexp"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	exitGap = 67

	allTables = "CREATE PUBLICATION p FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)"
	exclude   = "ALTER PUBLICATION p SET ALL TABLES EXCEPT (TABLE outbox)"
	include   = "ALTER PUBLICATION p SET ALL TABLES"
	excludes  = `excludes table "public"."outbox"`
)

// newLoneShop returns a shop with a server to itself, so that no other test's transaction delays a proof.
func newLoneShop(t *testing.T) *shop {
	t.Parallel()
	return newShop(site.On(t, site.ReservePostgres(t, servers.NewestPostgres)), site.WAL)
}

// endExclusion runs the statements that doctor prints.
func (s *shop) endExclusion() {
	s.T.Helper()
	s.Exec(regexp.MustCompile(`(?s)BEGIN;.*COMMIT;`).FindString(s.Do(1, "doctor", excludes)))
}

// sendExcluded writes rows while the table is excluded, and while the bridge cannot see that.
func (s *shop) sendExcluded(rows, h int) {
	s.T.Helper()
	s.bridge.Stop()
	s.Exec(exclude)
	s.Exec(insert("outbox", rows, h))
	s.Exec(include)
	s.stream()
	s.awaitBridge()
}

// skipGap starts the bridge after a gap, and forgets that, so that prune runs again.
func (s *shop) skipGap() {
	s.T.Helper()
	s.bridge = s.Run("--accept-gap")
	s.bridge.AwaitState("streaming")
	s.Do(0, "checkpoint forget "+regexp.MustCompile(`gap-\d+-\d+`).FindString(s.Do(0, "checkpoint list")))
}

func (s *shop) expectDistinctEvents(want int) {
	s.T.Helper()
	ids := map[string]bool{}
	for _, m := range s.Broker.Messages() {
		ids[m.Headers["id"]] = true
	}
	if len(ids) != want {
		s.T.Fatalf("got %d events, want %d", len(ids), want)
	}
}

func TestInitRefusesAnExcludedTable(t *testing.T) {
	s := newLoneShop(t)
	s.create("seq")
	s.Exec(`CREATE TABLE "It's" (); CREATE TABLE parent (); CREATE TABLE child () INHERITS (parent);
		CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE outbox, "It's", ONLY parent), ALL SEQUENCES WITH (publish_via_partition_root = true)`)
	s.Exec(insert("outbox", 1, 1))
	for _, table := range []string{"rest", "'out*'"} {
		s.Configure("databases: [{name: $NAME, dsn: '$DSN', " + s.Source.Keys.Database + ", outbox: [{table: " + table + "}]}]\nsink: {" + s.Broker.Keys().Sink + "}")
		s.Do(1, "doctor", "excludes table")
	}
	s.Exec("TRUNCATE outbox")
	s.Use()
	s.Do(1, "init", excludes)
	s.endExclusion()
	s.AwaitQuery(`"It's" parent`, `SELECT string_agg(prrelid::regclass::text, ' ' ORDER BY prrelid) FROM pg_publication_rel, pg_publication WHERE puballsequences`)
	s.start()
	s.send(2, 1)
	s.expectDistinctEvents(2)
}

func TestAnExclusionStopsTheBridge(t *testing.T) {
	s := newLoneShop(t)
	s.create("")
	s.Exec(allTables)
	s.SetUp(timed)
	s.stream()
	s.send(2, 1)
	s.Exec(exclude)
	s.Exec(insert("outbox", 3, 2))
	s.bridge.Exit(1, excludes)
	for _, command := range []string{"repair --backfill --yes", "run", "status", "prune --keep 1d"} {
		s.Do(1, command, excludes)
	}
	s.endExclusion()
	s.Do(exitGap, "run", "walferry repair")
	s.Do(0, "repair --backfill --yes")
	s.stream()
	s.send(1, 3)
	s.expectDistinctEvents(6)
}

func TestTheAuditFindsAnExclusionThatWasReverted(t *testing.T) {
	s := newLoneShop(t)
	s.create("")
	s.Exec(allTables)
	s.start()
	s.send(2, 1)
	s.sendExcluded(3, 2)
	s.pruneUntil("3")
	s.expect(verdict{Unsent: 3})
	s.Do(0, "repair --yes")
	s.expectDistinctEvents(5)
	s.pruneUntil("0")
}

func TestWithoutTheAuditAllTablesReleasesNoRow(t *testing.T) {
	s := newLoneShop(t)
	s.Broker = brokers.Webhook(s.Site) // in a broker that can be read back, a repair would see what is missing
	s.create("")
	s.Exec(allTables)
	s.SetUp(timed)
	s.stream()
	s.send(2, 1)
	s.sendExcluded(3, 2)
	s.Do(0, "prune --keep 1d", "kept 5 old rows", "audit: true")
	s.Do(0, "doctor", "set audit: true")
	s.Do(1, "find --json "+s.Query("SELECT id FROM outbox WHERE seq = 5"), `"state": "unknown"`, "FOR ALL TABLES")

	s.Do(0, "repair --yes")
	if got := len(s.Broker.Messages()); got != 2 {
		t.Fatalf("got %d events, want only the 2 that were streamed", got)
	}
	s.Do(0, "prune --keep 1d", "kept 5 old rows")

	s.Do(0, "settle --assume-delivered")
	s.sendExcluded(1, 3)
	s.Do(0, "repair --yes")
	s.pruneUntil("1")

	// A publication that names the table proves only the later rows.
	s.bridge.Stop()
	s.Exec("BEGIN; DROP PUBLICATION p; CREATE PUBLICATION p FOR TABLE outbox WITH (publish = 'insert'); COMMIT")
	s.skipGap()
	s.send(1, 4)
	s.pruneUntil("1")
	s.AwaitQuery("6", "SELECT seq FROM outbox")
}

// REPACK (CONCURRENTLY) gives all rows the ID of its own transaction, which the bridge has streamed.
func TestRepackHidesNoUnsentRow(t *testing.T) {
	s := newLoneShop(t)
	s.create("")
	s.Exec("ALTER TABLE outbox ADD PRIMARY KEY (id)")
	s.SetUp(timed)
	s.Exec("BEGIN; ALTER PUBLICATION p DROP TABLE outbox;" + insert("outbox", 3, 1) + "ALTER PUBLICATION p ADD TABLE outbox; COMMIT")
	s.skipGap()
	s.Exec("REPACK (CONCURRENTLY) outbox")
	s.Do(0, "prune --keep 1d", "kept 3 old rows")
	s.expectDistinctEvents(0)
	s.Do(0, "repair --yes")
	s.expectDistinctEvents(3)
	s.pruneUntil("0")
}
