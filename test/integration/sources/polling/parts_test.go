package polling

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// partitionedSQL creates a table with the partitions p0 and p1, of 1000 values of seq each. All its rows are old enough for prune.
const partitionedSQL = `CREATE TABLE outbox (id uuid NOT NULL DEFAULT gen_random_uuid(), aggregatetype text NOT NULL, aggregateid text NOT NULL,
		type text NOT NULL, payload json, seq bigserial UNIQUE, xid xid8 NOT NULL DEFAULT pg_current_xact_id(),
		written timestamptz NOT NULL DEFAULT now() - interval '30 days') PARTITION BY RANGE (seq);
	CREATE INDEX ON outbox (xid);
	CREATE TABLE p0 PARTITION OF outbox FOR VALUES FROM (0) TO (1000);
	CREATE TABLE p1 PARTITION OF outbox FOR VALUES FROM (1000) TO (2000);`

// partitioned lets w poll the table of partitionedSQL.
func partitioned(w *world) *world {
	w.Exec(partitionedSQL)
	return w.setUp("time_column: written")
}

// insertAt writes rows whose payloads are their values of seq.
func insertAt(table string, numbers ...int64) (sql string) {
	for _, n := range numbers {
		sql += fmt.Sprintf("INSERT INTO %s (aggregatetype, aggregateid, type, payload, seq) VALUES ('order', 'k', 'placed', '%d', %[2]d);", table, n)
	}
	return sql
}

const attachStaged = "ALTER TABLE outbox ATTACH PARTITION staged FOR VALUES FROM (2000) TO (3000)"

// stage fills a table that will become a partition, and lets the poller pass the transaction of its rows.
func (w *world) stage() *site.Process {
	p := w.run()
	w.Exec("CREATE TABLE staged (LIKE outbox INCLUDING ALL);" + insertAt("staged", 2001, 2002))
	w.Exec(insert(1))
	w.expect("1")
	return p
}

func TestRowsOfAnAttachedPartitionArePublished(t *testing.T) {
	t.Parallel()
	w := partitioned(toFile(apart(t)))
	p := w.stage()
	w.Exec(attachStaged)
	w.expect("1 2001 2002")
	w.Exec("CREATE TABLE p3 PARTITION OF outbox FOR VALUES FROM (3000) TO (4000);" + insertAt("outbox", 3001))
	w.expect("1 2001 2002 3001")
	p.Stop()
	p = w.run()
	w.Exec(insert(2))
	w.expect("1 2001 2002 3001 2")
	p.Stop()
	w.Do(0, "prune --keep 7d", "deleted 5 rows")
}

func TestCommandsKnowAnAttachedPartitionBeforeThePoller(t *testing.T) {
	t.Parallel()
	w := partitioned(toFile(apart(t)))
	w.stage().Stop()
	w.Exec(attachStaged)
	w.Do(0, "prune --keep 7d", "deleted 1 row", "kept 2 old rows that polling has not sent")
	w.Do(1, "status", "2 rows wait")
	w.Do(0, "switch-to-wal")
	w.expect("1 2001 2002")
}

func TestADetachedPartitionKeepsItsProgress(t *testing.T) {
	t.Parallel()
	w := partitioned(toFile(apart(t)))
	p := w.run()
	w.Exec(insertAt("outbox", 1001))
	w.expect("1001")
	p.Stop()
	w.Exec(insertAt("outbox", 1002) + "ALTER TABLE outbox DETACH PARTITION p1")
	p = w.run()
	w.Exec(insert(1))
	w.expect("1001 1")
	w.Exec("ALTER TABLE outbox ATTACH PARTITION p1 FOR VALUES FROM (1000) TO (2000)")
	w.expect("1001 1 1002")
	w.Exec(insert(2))
	w.expect("1001 1 1002 2")
	p.Stop()
}

func TestATableThatBecomesAPartitionKeepsItsProgress(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	p.Stop()
	w.Exec(insert(2))
	w.Exec(`ALTER TABLE outbox RENAME TO before; ALTER TABLE before ALTER seq DROP IDENTITY IF EXISTS;
		CREATE TABLE outbox (LIKE before INCLUDING DEFAULTS, UNIQUE (seq)) PARTITION BY RANGE (seq);
		ALTER TABLE outbox ATTACH PARTITION before DEFAULT`)
	w.Exec(insertAt("outbox", 3))
	w.Do(0, "init --accept-gap")
	w.run()
	w.expect("1 2 3")
}

func TestRowsThatPassADisabledTriggerAreReported(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"outbox", "p1"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			w := partitioned(toJetStream(apart(t)))
			p := w.run()
			w.Exec(insert(1))
			w.expect("1")
			restore := func(seq int) {
				w.Exec(fmt.Sprintf(`ALTER TABLE %s DISABLE TRIGGER ALL;
					INSERT INTO outbox (aggregatetype, aggregateid, type, payload, seq, xid) VALUES ('order', 'k', 'placed', '%d', %[2]d, '3');
					ALTER TABLE %[1]s ENABLE TRIGGER ALL`, table, seq))
			}
			restore(1001)
			p.AwaitOutput("rows that were inserted with an old transaction ID")
			w.Do(0, "prune --keep 7d", "deleted 0 rows", "not known to be delivered")
			w.Do(0, "reconcile --repair")
			w.expect("1 1001")
			w.Do(0, "prune --keep 7d", "deleted 2 rows")
			p.Stop()
			restore(1002)
			w.Do(0, "prune --keep 7d", "deleted 0 rows", "not known to be delivered")
		})
	}
}

func TestRowsOfAReplicaSessionArePublished(t *testing.T) {
	t.Parallel()
	w := partitioned(toFile(site.New(t)))
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	w.Exec(`CREATE TABLE p3 PARTITION OF outbox FOR VALUES FROM (3000) TO (4000); SET session_replication_role = replica;
		INSERT INTO outbox (aggregatetype, aggregateid, type, payload, seq, xid) SELECT 'order', 'k', 'placed', n::text::json, n, '3' FROM unnest('{1001,3001}'::int[]) n`)
	w.expect("1 1001 3001")
	p.Stop()
	w.Exec("ALTER TABLE outbox ENABLE TRIGGER walferry_xid")
	w.Do(0, "init", "does not fire with session_replication_role = replica", "ENABLE ALWAYS TRIGGER")
	doctor := w.Start("doctor")
	doctor.Wait()
	w.Exec(strings.Join(regexp.MustCompile(`(CREATE OR REPLACE|ALTER TABLE).*`).FindAllString(doctor.Stdout(), -1), "\n"))
	if said := w.Do(0, "init"); strings.Contains(said, "session_replication_role") {
		t.Errorf("after the SQL that doctor prints, init says %s", said)
	}
}

func TestASubscriptionCopiesTransactionIDs(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	from, to := toFile(site.On(t, pg)).setUp(bySnapshot.keys), toFile(site.On(t, pg)).setUp(bySnapshot.keys)
	from.Exec(insert(1) + "CREATE PUBLICATION moving FOR TABLE outbox")
	from.Exec("SELECT pg_create_logical_replication_slot('moving', 'pgoutput')")
	to.Exec("CREATE SUBSCRIPTION moving CONNECTION '" + from.DSN + "' PUBLICATION moving WITH (create_slot = false)")
	const ids = "SELECT string_agg(xid::text, ' ' ORDER BY seq) FROM outbox"
	to.AwaitQuery(from.Query(ids), ids)
	from.Exec(insert(2))
	to.AwaitQuery(from.Query(ids), ids)
}

func TestNoValueOfTheOrderColumnIsPassedOver(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.poll += ", batch: 2"
	w.setUp(bySnapshot.keys)
	all := []int64{math.MinInt64, math.MinInt64 + 1, -1, 0, math.MaxInt64}
	w.Exec(insertAt("outbox", all...))
	p := w.run()
	w.expect(strings.Trim(fmt.Sprint(all), "[]"))
	p.Stop()
}
