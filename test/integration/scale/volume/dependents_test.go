package volume

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const partitionsLeft = "pg_inherits WHERE inhparent = 'outbox'::regclass"

// withThreeExpired returns a table whose partitions outbox_1 to outbox_3 have expired.
// Each has ten rows, and so has the default partition, whose rows are young.
func withThreeExpired(t *testing.T, version string, source site.Source, sql string, keys ...site.Keys) *agedOutbox {
	o := newAgedOutbox(t, version, "id")
	o.Source = source
	o.create(11*day, 10*day, 9*day, 8*day)
	o.Exec("ALTER TABLE outbox ADD PRIMARY KEY (id)")
	if source.Polls {
		o.Exec("ALTER TABLE outbox ADD status text NOT NULL DEFAULT 'pending', ADD seq bigserial")
		keys = append(keys, site.Keys{Table: "order_column: seq"})
	}
	o.Exec(sql)
	o.configure(keys...)
	for _, age := range []time.Duration{11 * day, 10 * day, 9 * day, day} {
		o.insert(10, age-time.Hour, time.Second)
	}
	return o
}

func (o *agedOutbox) pruneAsOwner(code int, flags string, says ...string) string {
	o.T.Helper()
	return o.Do(code, "prune --keep 7d --admin-dsn "+o.DSN+flags, says...)
}

func TestAPartitionThatIsNeededIsTruncated(t *testing.T) {
	t.Parallel()
	for dependent, sql := range map[string]string{
		"view public.archive":              "CREATE VIEW archive AS SELECT * FROM outbox_1",
		"materialized view public.archive": "CREATE MATERIALIZED VIEW archive AS SELECT count(*) FROM outbox_1",
		"function public.describe":         "CREATE FUNCTION describe(outbox_1[]) RETURNS int RETURN 1",
		"default value for column n":       "CREATE SEQUENCE n OWNED BY outbox_1.at; CREATE TABLE other (n int DEFAULT nextval('n'))",
	} {
		t.Run(dependent, func(t *testing.T) {
			t.Parallel()
			o := withThreeExpired(t, "14", site.WAL, sql)
			stays := "partition public.outbox_1 stays, because " + dependent
			o.withBridge(func(*site.Process) {
				o.pruneAsOwner(0, " --dry-run", "would delete 0 rows and drop 2 partitions; would truncate 1 partition", stays)
				o.pruneAsOwner(0, "", "deleted 0 rows, dropped 2 partitions; truncated 1 partition", stays)
				o.pruneAsOwner(0, "", "dropped 0 partitions; "+stays)
			})
			o.expectRows("outbox", 10)
			o.expectRows(partitionsLeft, 2)
		})
	}
}

func TestWhatGoesWithAPartitionDoesNotKeepIt(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"14", servers.NewestPostgres} {
		o := withThreeExpired(t, version, site.WAL, `CREATE VIEW everything AS SELECT * FROM outbox;
			CREATE TABLE kinds (name text PRIMARY KEY); INSERT INTO kinds VALUES ('order');
			ALTER TABLE outbox ADD FOREIGN KEY (aggregatetype) REFERENCES kinds ON DELETE CASCADE, ADD CHECK (aggregateid <> ''),
				ADD twice text GENERATED ALWAYS AS (aggregateid || aggregateid) STORED;
			ALTER TABLE outbox_1 ADD FOREIGN KEY (id) REFERENCES outbox_1 (id) ON DELETE CASCADE;
			CREATE INDEX ON outbox (lower(aggregateid));
			CREATE POLICY own ON outbox_1 USING (aggregateid = 'k');
			CREATE RULE quiet AS ON UPDATE TO outbox_1 WHERE old.aggregateid = '' DO INSTEAD NOTHING;
			CREATE TRIGGER same BEFORE UPDATE OF payload ON outbox FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
			CREATE STATISTICS pairs ON aggregatetype, aggregateid FROM outbox_1;
			CREATE SEQUENCE n OWNED BY outbox_1.at`)
		o.withBridge(func(*site.Process) { o.pruneAsOwner(0, "", "dropped 3 partitions") })
	}
}

// Neither the audit nor a poller takes the partition that stays for a loss, and its new file hides no row.
func TestATruncatedPartitionRaisesNoDoubt(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Marking} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			o := withThreeExpired(t, servers.NewestPostgres, source, "CREATE VIEW archive AS SELECT * FROM outbox_1", withAudit)
			o.withBridge(func(*site.Process) {
				awaitMarks := func() {
					if source.Polls {
						o.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'")
					}
				}
				awaitMarks()
				o.pruneAsOwner(0, "", "truncated 1 partition")
				o.insert(5, 11*day-time.Hour, time.Second)
				awaitMarks()
				o.Do(0, "audit", "15 rows")
				o.pruneAsOwner(0, "", "truncated 1 partition")
				o.Do(0, "prune --keep 1h --admin-dsn "+o.DSN, "deleted 10 rows")
				o.Do(0, "status")
			})
			if got := len(o.Broker.Messages()); got != 45 {
				t.Errorf("got %d events, want 45", got)
			}
			if source.Polls {
				o.AwaitQuery("2", "SELECT sum(dropped_partitions) FROM walferry_readers.tables")
			}
		})
	}
}

func TestAReferencedPartitionIsDeletedFrom(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"14", servers.NewestPostgres} {
		o := withThreeExpired(t, version, site.WAL, `CREATE TABLE attempts (event uuid REFERENCES outbox ON DELETE CASCADE);
			CREATE VIEW archive AS SELECT * FROM outbox_1`, withAudit)
		o.Exec("INSERT INTO attempts SELECT id FROM outbox")
		const stay = "partition public.outbox_1 and 2 others stay, because a foreign key of table public.attempts depends on them"
		o.withBridge(func(*site.Process) {
			o.pruneAsOwner(0, " --dry-run", "would delete 30 rows and drop 0 partitions", stay)
			if said := o.pruneAsOwner(0, "", "deleted 30 rows, dropped 0 partitions", stay); strings.Count(said, "because") != 1 {
				t.Errorf("want one reason in: %s", said)
			}
			o.Do(0, "audit")
		})
		o.expectRows("attempts", 10)
	}
}

func TestKeepSaysOnceWhyAPartitionStays(t *testing.T) {
	t.Parallel()
	o := withThreeExpired(t, servers.NewestPostgres, site.WAL, "CREATE TABLE attempts (event uuid REFERENCES outbox ON DELETE CASCADE)")
	o.addPartition(4, 8*day, 7*day-time.Hour) // keep would wait for it, if it could drop it
	o.configure(site.Keys{Database: "keep: 7d"})
	o.own("outbox", "outbox_1", "outbox_2", "outbox_3", "outbox_4", "outbox_rest")
	for range 2 {
		o.insert(10, 8*day-time.Hour, time.Second)
		o.keep()
		o.expectRows("outbox", 10)
	}
	if got := strings.Count(o.Said(), "because a foreign key"); got != 1 {
		t.Errorf("the log has the reason %d times, want once", got)
	}
}

func TestPruneGoesOnAfterAPartitionHasFailed(t *testing.T) {
	t.Parallel()
	o := withThreeExpired(t, servers.NewestPostgres, site.WAL, "CREATE TABLE attempts (event uuid REFERENCES outbox_1)", withAudit)
	o.Exec("INSERT INTO attempts SELECT id FROM outbox_1")
	o.withBridge(func(*site.Process) {
		o.pruneAsOwner(1, "", "dropped 2 partitions", "partition public.outbox_1: ", "Unless its table is an outbox, you can instead delete the referring rows")
		o.expectRows("outbox", 20)
		o.Exec("DELETE FROM attempts")
		o.pruneAsOwner(0, "", "deleted 10 rows")
		o.Do(0, "audit")
	})
}

func TestAViewThatAppearsDuringAPruneStays(t *testing.T) {
	t.Parallel()
	o := withThreeExpired(t, servers.NewestPostgres, site.WAL, "")
	o.pruneAroundTo(1, "lock table only", func() { o.Exec("CREATE VIEW archive AS SELECT * FROM outbox_1") }, "dropped 2 partitions")
	o.expectRows("archive", 0)
	o.prune(0, "stays, because view public.archive")
}
