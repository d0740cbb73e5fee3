package reconcile

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

const (
	partitioned = "CREATE SCHEMA c; CREATE TABLE c.outbox " + world.DeskTable + ` PARTITION BY LIST (aggregateid);
		CREATE TABLE c.k PARTITION OF c.outbox FOR VALUES IN ('k'); ALTER PUBLICATION walferry ADD TABLE c.outbox`
	standalone = "CREATE TABLE c.p (LIKE c.outbox INCLUDING ALL);"
	attach     = "ALTER TABLE c.outbox ATTACH PARTITION c.p FOR VALUES IN ('p');"
	native     = "CREATE TABLE c.p PARTITION OF c.outbox FOR VALUES IN ('p');"
	unsent     = "INSERT INTO c.p (id, aggregateid, payload) VALUES (1, 'p', 1);"
	rewrite    = "ALTER TABLE c.outbox ALTER payload DROP DEFAULT, ALTER payload TYPE varchar(9)"
	added      = "may have rows that the slot did not send"
	// hideRewrite replaces the xmin that rewrite has left in pg_attribute.
	hideRewrite = "ALTER TABLE c.outbox ALTER payload SET NOT NULL"
)

// partitionedDesk has the published table c.outbox, and a bridge that has streamed from its beginning.
func partitionedDesk(t *testing.T, admin string) *world.Desk {
	t.Helper()
	d := world.DeskOf(world.Bare(t, admin, "", nil), "on_poison: halt", "")
	d.Exec(partitioned)
	d.Stream()
	return d
}

// Each way gives a partition a row that the slot does not send. Each of its statements is a transaction.
func TestRowsThatAppearWithoutAnInsertAreKept(t *testing.T) {
	world.Parallel(t)
	ways := [][]string{
		{standalone + "SAVEPOINT s;" + unsent + "RELEASE s;" + attach},
		{standalone + unsent + attach, "UPDATE c.p SET at = at; SELECT pg_stat_force_next_flush()"},
		{native, "ALTER TABLE c.outbox DETACH PARTITION c.p; SAVEPOINT s;" + unsent + attach},
		{native, "ALTER TABLE c.p SET UNLOGGED;" + unsent + "ALTER TABLE c.p SET LOGGED"},
		{strings.Replace(native, "TABLE", "UNLOGGED TABLE", 1) + unsent + "ALTER TABLE c.p SET LOGGED"},
		{strings.Replace(native, "TABLE", "UNLOGGED TABLE", 1) + unsent + "ALTER TABLE c.p SET LOGGED; CREATE INDEX by_id ON c.p (id); CLUSTER c.p USING by_id"},
		{"CREATE TABLE c.p (LIKE c.outbox INCLUDING ALL) PARTITION BY LIST (id); CREATE TABLE c.p_rest PARTITION OF c.p DEFAULT; SAVEPOINT s;" + unsent + attach},
	}
	d := partitionedDesk(t, world.Newest(t))
	for i, way := range ways {
		numbered := strings.NewReplacer("c.p", fmt.Sprint("c.p", i+1), "'p'", fmt.Sprintf("'p%d'", i+1), "1", fmt.Sprint(i+1))
		for _, sql := range way {
			d.Exec("BEGIN;" + numbered.Replace(sql) + "; COMMIT")
		}
	}
	d.Write("c", "8, 'k', 8")
	d.PruneUntil("c", "1 2 3 4 5 6 7") // most likely before the bridge has looked
	for i := range ways {
		awaitLog(d, fmt.Sprint(`"table":"c.p`, i+1))
	}
	d.Write("c", "9, 'p1', 9")
	d.PruneUntil("c", "1 2 3 4 5 6 7")
	d.MustHave("8 9")
	d.Do(1, "doctor", added)
	d.PruneUntil("c", "", "reconcile --repair")
	d.MustHave("8 9 1 2 3 4 5 6 7")
}

func awaitLog(d *world.Desk, text string) {
	d.T.Helper()
	world.Await(d.T, "the log of the bridge", func() error {
		if log := d.Bridge.Stderr(); !strings.Contains(log, text) {
			return fmt.Errorf("no %q in %s", text, log)
		}
		return nil
	})
}

// A rewrite gives the row from before the publication the ID of a transaction that was streamed.
func TestARewriteLeavesNoTraceInTheCatalog(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.LateTenant("1, 'k', 1")
	d.Write("c", "2, 'k', 2")
	d.PruneUntil("c", "1")
	d.Stop()
	d.Exec(rewrite)
	d.Exec(hideRewrite)
	d.Do(1, "find 1 --json", `"state": "unknown"`)
	d.PruneUntil("c", "1")
	d.Exec("VACUUM FULL c.outbox")
	d.Write("c", "3, 'k', 3")
	d.PruneUntil("c", "1")
	d.PruneUntil("c", "", "reconcile --repair")
	d.MustHave("2 3 1")
}

// pg_repack copies the rows and exchanges file and TOAST table in pg_class. The test servers lack the extension, so SQL does that here.
func TestARepackedTableKeepsItsUnknownRows(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	d.LateTenant("1, 'k', 1")
	d.Write("c", "2, 'k', 2")
	d.PruneUntil("c", "1")
	d.Exec(`BEGIN; LOCK c.outbox; CREATE TABLE c.repacked AS TABLE c.outbox;
		UPDATE pg_class a SET relfilenode = b.relfilenode, reltoastrelid = b.reltoastrelid FROM pg_class b
			WHERE a.oid <> b.oid AND ARRAY[a.oid, b.oid]::regclass[] <@ '{c.outbox, c.repacked}';
		COMMIT`)
	d.PruneUntil("c", "1")
	d.PruneUntil("c", "", "reconcile --repair")
	d.MustHave("2 1")
}

func TestATableThatWasUnloggedUnderForAllTables(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.AdminDSN(t, "18"), "", nil) // on later versions, only the audit would release the row
	w.Exec("CREATE PUBLICATION walferry FOR ALL TABLES WITH (publish = 'insert')")
	d := world.DeskOf(w, "on_poison: halt", "")
	d.Exec("BEGIN; ALTER TABLE a.outbox SET UNLOGGED; INSERT INTO a.outbox VALUES (1, 'k', 1); ALTER TABLE a.outbox SET LOGGED; COMMIT")
	d.PruneUntil("a", "1")
	awaitLog(d, added)
	d.PruneUntil("a", "", "reconcile --repair")
	d.MustHave("1")
}

// After these, the bridge stops and prune deletes nothing.
func TestRowsThatAppearAndStopTheBridge(t *testing.T) {
	world.Parallel(t)
	const other = "CREATE TABLE a.other (LIKE a.outbox INCLUDING ALL); INSERT INTO a.other VALUES (1, 'k', 1);"
	for name, c := range map[string]struct {
		sql, says string
		code      int
	}{
		"inheritance": {other + "ALTER TABLE a.other INHERIT a.outbox", "inherits from", 1},
		"a swap": {
			other + "DROP TABLE a.outbox; ALTER TABLE a.other RENAME TO outbox; ALTER PUBLICATION walferry ADD TABLE a.outbox", "walferry repair", 67,
		},
		"out of the publication": {
			"ALTER PUBLICATION walferry DROP TABLE a.outbox; INSERT INTO a.outbox VALUES (1, 'k', 1); ALTER PUBLICATION walferry ADD TABLE a.outbox",
			"walferry repair", 67,
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := world.NewDesk(t, "on_poison: halt", "")
			d.Exec(c.sql)
			d.Drain(c.code, c.says)
			d.Do(c.code, "prune --keep 7d", c.says)
			if rows := d.Query("SELECT count(*)::text FROM a.outbox"); rows != "1" {
				t.Errorf("the table has %s rows, want 1", rows)
			}
			if c.says == "walferry repair" {
				d.Do(0, "recover")
				d.MustHave("1")
			}
		})
	}
}

// None of this costs a proof, even if the bridge is stopped meanwhile.
func TestOrdinaryMaintenanceKeepsNoRow(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		d := partitionedDesk(t, admin)
		d.Exec("CREATE TABLE c.e (LIKE c.outbox INCLUDING ALL); ALTER TABLE c.outbox ATTACH PARTITION c.e FOR VALUES IN ('e')")
		d.Stop()
		d.Stream() // it has seen that c.e is empty
		d.Stop()
		d.Write("a", "1, 'k', 1")
		d.Exec(native + "CREATE TABLE c.gone PARTITION OF c.outbox FOR VALUES IN ('g'); INSERT INTO c.outbox VALUES (2, 'p', 2), (3, 'g', 3)")
		d.Write("c", "4, 'k', 4", "5, 'e', 5")
		for _, sql := range []string{
			"DROP TABLE c.gone", "VACUUM FULL c.k", "VACUUM FULL c.e", "CREATE INDEX ON c.outbox (id)", "ALTER TABLE c.outbox ADD more int DEFAULT 1",
			"VACUUM FULL a.outbox", "ALTER TABLE a.outbox ALTER id TYPE bigint",
		} {
			d.Exec(sql)
		}
		d.PruneUntil("c", "")
		d.PruneUntil("a", "")
		d.MustHave("1 2 3 4 5")
		if log := d.Bridge.Stderr(); strings.Contains(log, added) {
			t.Errorf("the bridge warns: %s", log)
		}
	})
}

// Postgres 14 goes on skipping a table that it has skipped before it became a partition.
func TestAPartitionThatTheWalsenderIgnores(t *testing.T) {
	world.Parallel(t)
	d := partitionedDesk(t, world.Oldest(t))
	d.Exec(standalone + unsent)
	d.Stream()
	d.Exec(attach)
	d.Write("c", "2, 'p', 2")
	d.PruneUntil("c", "1 2")
	world.Await(t, "a new session", func() error {
		d.Write("a", "0, 'k', NULL") // a checkpoint needs progress
		if log := d.Bridge.Stderr(); strings.Count(log, "streaming") < 2 {
			return fmt.Errorf("the log is %s", log)
		}
		return nil
	})
	d.Write("c", "3, 'p', 3")
	d.PruneUntil("c", "1 2 3") // on Postgres 14, nothing shows that row 3 is no updated row
	d.PruneUntil("c", "", "reconcile --repair")
	if got := strings.Join(strings.Fields(strings.ReplaceAll(d.Values(), "-", "")), " "); got != "3 1 2" {
		t.Errorf("the topic has %q, want 3 1 2", got)
	}
}

func TestPruneUnderRowLevelSecurity(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: halt", "")
	role := d.Prefix + "_owner"
	d.Exec("CREATE ROLE " + role + " LOGIN; GRANT USAGE ON SCHEMA a, b TO " + role + "; ALTER TABLE a.outbox OWNER TO " + role + "; ALTER TABLE b.outbox OWNER TO " + role)
	d.Exec("ALTER TABLE a.outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
	d.Write("a", "1, 'k', 1")
	d.Stream()
	command := "prune --keep 7d --admin-dsn " + strings.Replace(d.DSN(), "user=postgres", "user="+role, 1)
	d.Do(1, command, "applies even to the owner of a.outbox", `ALTER ROLE "`+role+`" BYPASSRLS`)
	d.Exec("ALTER ROLE " + role + " BYPASSRLS")
	d.Do(0, command)
}
