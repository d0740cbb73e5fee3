package polling

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestRoleWithoutReplicationOnAServerWithoutLogicalWAL(t *testing.T) {
	t.Parallel()
	const password = "planted-secret"
	w := toFile(site.On(t, site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})))
	w.Configure(w.sink + "\ndatabases: [{name: shop, dsn: '$DSN', slot: s, publication: p, outbox: [{table: outbox}]}]")
	w.Do(1, "init", "wal_level is replica", "source: poll")
	w.Do(1, "doctor", "wal_level is replica", "source: poll")

	w.dsn = strings.Replace(w.DSNOf("relay"), "relay@", "relay:"+password+"@", 1)
	w.poll = "interval: 20ms, lease: 30s" // status and doctor must find it held, also on a busy machine
	w.configure(bySnapshot.keys, "table: queue, "+ways[4].keys)
	w.Start("init", "--admin-dsn", w.DSN).Exit(0, `created role "relay"`)
	if got := w.Query("SELECT rolreplication OR has_table_privilege(oid, 'outbox', 'UPDATE') FROM pg_roles WHERE rolname = 'relay'"); got != "false" {
		t.Error("the role has more rights than it needs")
	}
	w.Exec(insert(1) + strings.Replace(insert(2), "outbox", "queue", 1))
	w.Do(1, "status", "2 rows", "no instance polls")
	p := w.run()
	w.expect("1 2")
	w.AwaitQuery("0", "SELECT count(*) FROM queue")
	w.Do(0, "status --admin-listen "+p.Admin, "flowing")
	w.Do(0, "status", "flowing")
	w.Do(0, "healthcheck --url http://"+p.Admin+"/readyz")
	w.Do(0, "doctor", "has the lease", "goes unnoticed")
	var metrics string
	site.Await(t, "the guard's verdict", func() error {
		if _, metrics = p.Get("/metrics"); !strings.Contains(metrics, `walferry_progress{database="shop",verdict="flowing"} 1`) {
			return fmt.Errorf("got the metrics\n%s", metrics)
		}
		return nil
	})
	_, page := p.Get("/")
	if strings.Contains(metrics, "walferry_slot_") || strings.Contains(page, "WAL kept") {
		t.Errorf("got the metrics\n%s\nand the page\n%s", metrics, page)
	}
	w.Do(0, "pause")
	w.Exec(insert(3))
	p.AwaitState("paused")
	w.expect("1 2")
	w.Do(0, "resume")
	w.expect("1 2 3")
	w.Do(64, "run --until-lsn 0/1", "needs the WAL")

	w.Exec("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
	p.Exit(1, "row-level security would hide rows", "BYPASSRLS")
	w.Exec("ALTER TABLE outbox DISABLE ROW LEVEL SECURITY; REVOKE DELETE ON queue FROM relay")
	w.Do(1, "doctor", `GRANT SELECT, UPDATE, DELETE ON "public"."queue" TO "relay";`)

	w.Start("drop", "--yes", "--tables", "--admin-dsn", w.DSN).Exit(0)
	if got := w.Query("SELECT string_agg(nspname, ',') FROM pg_namespace WHERE nspname LIKE 'walferry%'"); got != "" {
		t.Errorf("drop has left %s", got)
	}
	if got := w.Query("SELECT string_agg(proname, ',') FROM pg_proc WHERE proname LIKE 'walferry%'"); got != "" {
		t.Errorf("drop has left the functions %s", got)
	}
	if strings.Contains(w.Said(), password) {
		t.Error("the password is shown")
	}
}

func TestPrintedSQLIsEnough(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.dsn, w.poll = w.DSNOf(w.Name), "notify: events"
	sql := w.configure(bySnapshot.keys, "table: queue, "+byStatus.keys).Do(0, "init --print")
	w.Exec(sql)
	w.Exec(sql + insert(1))
	w.Do(1, "run", "`walferry init` creates it")
	if said := w.Do(0, "init"); strings.Contains(said, "warning") {
		t.Error(said)
	}
	w.run()
	w.expect("1")
}

func TestOlderRowsCanBeLeftOut(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(w.configure(bySnapshot.keys).Do(0, "init --print") + insert(1))
	w.Do(0, "init --no-backfill")
	w.Exec(insert(2))
	w.Do(0, "init --no-backfill", "has no effect")
	w.run()
	w.expect("2")
}

func TestTwoNamesCannotMarkOneTable(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(byStatus.keys)
	w.Configure(w.sink + "\ndatabases: [{name: other, dsn: '$DSN', source: poll, outbox: [{table: outbox, " + byStatus.keys + "}]}]")
	w.Do(1, "init", "marked by a walferry with the name shop")
}

// The cost is counted in the rows that Postgres reads. The statistics are from a time when all rows were pending, and an old transaction has
// written rows that are not committed.
func TestPollReadsNoOldRows(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		const old, open = 50_000, 2000
		w := toFile(site.New(t))
		w.Exec(w.configure(way.keys).Do(0, "init --print") + "ALTER TABLE outbox SET (autovacuum_enabled = off)")
		many := "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) SELECT gen_random_uuid(), 'a', 'k', 't', '0' FROM generate_series(1, %d);"
		w.Exec(fmt.Sprintf(many, old) + "ANALYZE outbox")
		if way == bySnapshot {
			w.Do(0, "init --no-backfill")
			w.session("BEGIN;" + fmt.Sprintf(many, open))
		} else {
			w.Exec("UPDATE outbox SET status = 'sent'")
			w.Do(0, "init")
			w.Do(1, "doctor", "dead rows", "VACUUM")
			w.Exec("VACUUM outbox")
			w.session("BEGIN; SELECT pg_current_xact_id()")
		}
		before, p := w.read(indexEntries), w.run()
		for n := range 20 {
			w.Exec(insert(n))
			w.awaitCount(n + 1)
		}
		p.Stop()
		// One window passes the ID of the open transaction. Two queries of the poller read it, and so may the looks at the backlog meanwhile.
		if got := w.read(indexEntries) - before; got > 8*open {
			t.Errorf("20 polls with an event have read %d rows and index entries", got)
		}
	})
}

// The statistics know of no pending row, and of no new transaction.
func TestBacklogIsNotSortedForEachBatch(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		const rows = 10_000
		w := toFile(site.New(t))
		w.poll += ", batch: 100"
		w.setUp(way.keys).Exec(fmt.Sprintf(`ALTER TABLE outbox SET (autovacuum_enabled = off);
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'a', 'k', 't', '0' FROM generate_series(1, %d)`, rows))
		p := w.run()
		w.awaitCount(rows)
		p.Stop()
		if got := w.read(liveRows); got > 15*rows {
			t.Errorf("a backlog of %d rows has cost %d rows", rows, got)
		}
	})
}

// Index entries may be dead ones, which the open transactions of other tests keep.
const liveRows, indexEntries = "idx_tup_fetch", "(SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)"

// read returns how many rows of the outbox Postgres has scanned, plus what it has read through indexes. No walferry may run.
func (w *world) read(indexed string) (n int) {
	w.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND application_name LIKE 'walferry%'", w.Name) // each reports at its end
	w.Check(json.Unmarshal([]byte(w.Query("SELECT seq_tup_read + "+indexed+" FROM pg_stat_user_tables t WHERE relname = 'outbox'")), &n))
	return n
}

func TestDoctorNamesTheMissingIndex(t *testing.T) {
	each(t, ways, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		if said := w.Do(0, "doctor"); strings.Contains(said, "CREATE INDEX") {
			t.Fatal(said)
		}
		w.Exec("DROP INDEX " + map[bool]string{true: "outbox_xid_idx", false: "outbox_seq_idx"}[way == bySnapshot])
		_, cure, _ := strings.Cut(w.Do(1, "doctor", "no index"), "CREATE INDEX")
		cure, _, _ = strings.Cut(cure, ";")
		w.Exec("CREATE INDEX" + cure)
		if said := w.Do(0, "doctor"); strings.Contains(said, "CREATE INDEX") {
			t.Error(said)
		}
	})
}

func TestDropKeepsTheFunctionsThatAnotherTableUses(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.poll = "notify: events"
	w.configure(bySnapshot.keys).Do(0, "init")
	w.Exec("CREATE TABLE other (id int); CREATE TRIGGER wake AFTER INSERT ON other EXECUTE FUNCTION walferry_notify('events')")
	w.Do(0, "drop --yes --tables")
	if got := w.Query("SELECT string_agg(proname, ',') FROM pg_proc WHERE proname LIKE 'walferry%'"); got != "walferry_notify" {
		t.Errorf("drop has left the functions %q, want only walferry_notify", got)
	}
}
