package volume

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func (o *agedOutbox) prune(code int, says ...string) cost {
	return costOf(o.Site, func() {
		o.withBlindBridge(func() { o.Do(code, "prune --keep 7d --admin-dsn "+o.DSN, says...) })
	})
}

func TestPruneReadsTheOldRows(t *testing.T) {
	t.Parallel()
	for name, partitions := range map[string][]time.Duration{"plain": nil, "partitioned": {30 * day, 4 * day, 0}} {
		t.Run(name, func(t *testing.T) {
			eachAgeColumn(t, func(o *agedOutbox) {
				o.create(partitions...)
				o.configure(withAudit)
				pruneBeside := func(young int) cost {
					for i := range time.Duration(10) { // old and young rows alternate in the table
						o.insert(1200, (20-i)*day, time.Millisecond)
						o.insert(young/10, 6*day-i*day/2, time.Millisecond)
					}
					return o.prune(0, "deleted 12000 rows")
				}
				small := pruneBeside(20_000)
				o.Exec("VACUUM outbox")
				o.expectAtMostTwice(small, pruneBeside(180_000))
				o.expectRows("outbox", 200_000)
			})
		})
	}
}

func TestPruneSkipsAYoungPartitionWithoutAnIndex(t *testing.T) {
	t.Parallel()
	o := newAgedOutbox(t, servers.NewestPostgres, "at")
	o.create(30*day, 4*day, 0)
	o.Exec("DROP INDEX outbox_at_idx")
	o.configure()
	o.insert(10, 40*day, time.Second)
	o.insert(10, 10*day, time.Second)
	o.insert(5000, day, time.Second)
	if got := o.prune(0, "deleted 20 rows"); got.rows > 100 {
		t.Errorf("got %+v, want at most 100 rows", got)
	}
}

// An index cannot divide the rows of one age, but a transaction must still be small.
func TestPruneDividesRowsOfOneAge(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"timestamptz", "timestamp", "date"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "at")
			o.create()
			o.Exec("ALTER TABLE outbox ALTER at TYPE " + kind + `; CREATE TABLE deletes (n int);
				CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.deletes SELECT count(*) FROM gone; RETURN NULL; END';
				CREATE TRIGGER note AFTER DELETE ON outbox REFERENCING OLD TABLE AS gone EXECUTE FUNCTION note()`)
			o.configure()
			o.Exec("INSERT INTO outbox (id, at) VALUES (gen_random_uuid(), '-infinity'), (gen_random_uuid(), 'infinity')")
			o.insert(4000, 13*day, 0)
			o.insert(4000, 12*day, 0)
			o.insert(70_000, 11*day, 0)
			o.insert(9, day, 0)
			o.insert(10, 10*day, 0)
			o.withBlindBridge(func() { o.Do(0, "prune --keep 7d --dry-run --admin-dsn "+o.DSN, "would delete 78011 rows") })
			if got := o.prune(0, "deleted 78011 rows"); got.rows > 4*78011 {
				t.Errorf("got %+v, want at most four reads for each row", got)
			}
			o.expectRows("outbox", 10)
			o.expectRows("deletes WHERE n > 35000", 0)
		})
	}
}

func TestPruneProbesForUndatedRows(t *testing.T) {
	eachAgeColumn(t, func(o *agedOutbox) {
		o.create()
		o.configure()
		o.insert(10, 10*day, time.Second)
		o.insert(5000, day, time.Second)
		o.Exec("INSERT INTO outbox (id) VALUES ('00000000-0000-4000-8000-000000000000'), ('f0000000-0000-4000-8000-000000000000')")
		o.prune(1, "deleted 10 rows", "2 rows of table", "outbox.time_column")
		o.Exec("INSERT INTO outbox (id) SELECT gen_random_uuid() FROM generate_series(1, 20000)")
		if got := o.prune(1, "at least 1"); got.rows > 5000 {
			o.T.Errorf("got %+v, want at most 5000 rows", got)
		}
		o.expectRows("outbox", 25_002)
	})
}

// keep runs a bridge until it has pruned once. That must raise no alert.
func (o *agedOutbox) keep() {
	o.withBridge(func(bridge *site.Process) {
		pruned := bridge.AwaitState("streaming", "pruned:")["pruned"].(map[string]any)
		if pruned["error"] != nil || pruned["kept"] != nil {
			o.T.Errorf("got %v, want no error and no kept rows", pruned)
		}
	})
}

func (o *agedOutbox) own(tables ...string) {
	for _, table := range tables {
		o.Exec("ALTER TABLE " + table + " OWNER TO " + o.Name)
	}
}

func TestKeepWaitsForAPartition(t *testing.T) {
	eachAgeColumn(t, func(o *agedOutbox) {
		o.create(10*day, 9*day, 8*day, 7*day-time.Hour)
		o.configure(withAudit)
		o.own("outbox", "outbox_1", "outbox_2", "outbox_3", "outbox_rest")
		o.insert(10, 20*day, time.Second)
		o.insert(10, 10*day, time.Second)
		o.insert(110_000, 8*day-time.Hour, time.Millisecond) // so many that a start causes no pass of the audit
		o.sendAndAudit()

		o.configure(withAudit, site.Keys{Database: "keep: 7d"})
		for range 2 { // with rows before the partition, and without
			if got := costOf(o.Site, o.keep); got.rows > 1000 {
				o.T.Errorf("got %+v, want at most 1000 rows", got)
			}
			o.expectRows("outbox", 110_000)
			o.expectRows("pg_class WHERE relname IN ('outbox_1', 'outbox_2')", 0)
		}
		o.withBridge(func(*site.Process) { o.Do(0, "prune --keep 7d --dry-run", "would delete 110000 rows") })

		o.configure(withAudit, site.Keys{Database: "keep: 6d"})
		o.keep()
		o.expectRows("pg_class WHERE relname = 'outbox_3'", 0)
	})
}

func TestKeepDoesNotWaitForEachPartition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keep, wait     time.Duration
		foreign, marks bool
		left           int64
	}{
		"soon":             {keep: 2 * time.Hour, wait: time.Hour, left: 10},
		"more than a day":  {keep: 7 * day, wait: 25 * time.Hour},
		"more than keep":   {keep: 2 * time.Hour, wait: 3 * time.Hour},
		"of another owner": {keep: 7 * day, wait: time.Hour, foreign: true},
		"with marks":       {keep: 7 * day, wait: time.Hour, marks: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "at")
			o.create(0)
			o.Exec("CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (" + o.value(c.keep-c.wait) + ")")
			keys := site.Keys{Database: "keep: " + c.keep.String()}
			if c.marks {
				o.Source = site.Marking
				keys.Table = "order_column: seq"
				o.Exec("ALTER TABLE outbox ADD status text NOT NULL DEFAULT 'pending', ADD seq bigserial, ADD PRIMARY KEY (id, at)")
			}
			o.configure(keys)
			o.Exec("GRANT SELECT, DELETE ON outbox_1 TO " + o.Name)
			if !c.foreign {
				o.own("outbox", "outbox_1")
			}
			o.insert(10, 10*day, time.Second)
			if c.marks { // the first run may precede the marks
				o.withBridge(func(*site.Process) { o.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'") })
			}
			o.keep()
			o.expectRows("outbox", c.left)
		})
	}
}

func TestAReleaseReadsRowsOnlyIfOneMayBeNeeded(t *testing.T) {
	t.Parallel()
	o := newAgedOutbox(t, servers.NewestPostgres, "id")
	o.create()
	o.configure()
	second := site.New(t)
	second.DSN = o.DSN
	(&site.Deployment{Site: second, Source: site.WAL, Broker: brokers.File(second)}).SetUp()
	o.insert(5000, day, time.Second)
	release := func() {
		xid := o.Query("SELECT pg_current_xact_id()")
		o.withBridge(func(*site.Process) { o.AwaitQuery("true", "SELECT max(passed) > "+xid+" FROM walferry_readers.tables") })
	}
	if got := costOf(o.Site, release); got.rows > 100 {
		t.Errorf("got %+v, want at most 100 rows", got)
	}

	o.configure(site.Keys{Table: "on_poison: dead_letter", Sink: "max_record: 1KiB"})
	o.Exec("INSERT INTO outbox (id, payload) VALUES (" + o.value(day) + ", to_json(repeat('x', 1500)))")
	release()
	second.Run().AwaitState("streaming")
	second.Do(0, "prune --keep 1h", "deleted 5000 rows", "kept 1 old row that another walferry still needs")
}
