package tables

import (
	"testing"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestPartitionsComeAndGoWhileRunning(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.PartitionedWorld(t, admin)
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		want := w.Numbered("outbox", 0, 19)
		// A partition of another shape: attached tables keep their own order of columns.
		w.Exec(`CREATE TABLE attached (gone int, payload jsonb, type text, aggregateid text NOT NULL,
			aggregatetype text NOT NULL, n int NOT NULL, id uuid NOT NULL DEFAULT gen_random_uuid())`)
		w.Exec("ALTER TABLE attached DROP COLUMN gone")
		w.Exec("ALTER TABLE outbox ATTACH PARTITION attached FOR VALUES FROM (20) TO (30)")
		want = world.Concat(want, w.Numbered("outbox", 21, 29), w.Numbered("attached", 25, 25), w.Numbered("outbox_0", 5, 5))
		w.Exec("ALTER TABLE outbox DETACH PARTITION attached")
		w.Exec("CREATE TABLE outbox_2 PARTITION OF outbox DEFAULT")
		want = world.Concat(want, w.Numbered("outbox", 1000, 1001))
		w.AwaitCaughtUp()
		r.Drain()
		if s := r.Bridge.Status(); s.Sessions != 1 {
			t.Errorf("%d sessions, want 1", s.Sessions)
		}
		w.MustPublish("order", want)
	})
}

// Rows that are in the table before it is a partition, or after it was one, are no events.
//
// Postgres 14 decides once in a session, at its first row, whether a table is published
// (pgoutput.c, rel_sync_cache_relation_cb): there the rows of a table that was written to
// before it was attached are missing until the next session, and a detached table's rows
// still come. Its users have to attach empty tables, or create partitions in place.
func TestATableWithRowsBecomesAPartition(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.PartitionedWorld(t, admin)
		w.Exec("CREATE TABLE attached (LIKE outbox INCLUDING DEFAULTS)")
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		w.Numbered("attached", 20, 20)
		want := w.Numbered("outbox", 0, 0)
		w.Exec("ALTER TABLE outbox ATTACH PARTITION attached FOR VALUES FROM (20) TO (30)")
		inside := w.Numbered("outbox", 21, 22)
		end := w.Numbered("outbox", 1, 1)
		w.Exec("ALTER TABLE outbox DETACH PARTITION attached")
		w.Numbered("attached", 23, 23)
		w.AwaitCaughtUp()
		r.Drain()
		if w.Postgres().ServerVersion() >= 15 {
			want = world.Concat(want, inside)
		}
		w.MustPublish("order", world.Concat(want, end))
	})
}

func TestPartitionsThatAreGoneBeforeTheirRowsAreRead(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.PartitionedWorld(t, admin)
		want := w.Numbered("outbox", 0, 14)
		w.Exec("ALTER TABLE outbox DETACH PARTITION outbox_0")
		w.Exec("DROP TABLE outbox_1")
		w.Exec("CREATE TABLE outbox_2 PARTITION OF outbox FOR VALUES FROM (20) TO (30)")
		want = world.Concat(want, w.Numbered("outbox", 20, 21))
		w.Exec("TRUNCATE outbox")
		// The rows are in no table any more; WAL alone has them, with the catalog of their time.
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

// Postgres has made the new row's partition an insert before a publication sees it.
func TestAnUpdateThatMovesARowIsAnInsertToPostgres(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.PartitionedWorld(t, admin)
		want := w.Numbered("outbox", 1, 1)
		w.Exec("UPDATE outbox SET n = 2")
		want = world.Concat(want, w.Emit("UPDATE outbox SET n = 12"+world.Returning))
		w.DrainAll()
		w.MustPublish("order", want)
	})
}
