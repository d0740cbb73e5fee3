package volume

import (
	"net/url"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// updateOfAnyPartition locks all partitions, and reads no row.
const updateOfAnyPartition = "UPDATE outbox SET aggregateid = 'k' WHERE (SELECT false)"

// pruneAround runs prune, and calls do just before Postgres gets the first statement with a text.
func (o *agedOutbox) pruneAround(text string, do func(), says ...string) {
	o.pruneAroundTo(0, text, do, says...)
}

// pruneAroundTo is pruneAround with an exit code.
func (o *agedOutbox) pruneAroundTo(code int, text string, do func(), says ...string) {
	dsn, err := url.Parse(o.DSN)
	o.Check(err)
	proxy := netfault.NewProxy(o.T, dsn.Host)
	dsn.Host = proxy.Listener.Addr().String()
	held, release := proxy.HoldAt(text)
	o.withBridge(func(*site.Process) {
		prune := o.Start("prune", "--keep", "7d", "--admin-dsn", dsn.String())
		select {
		case <-held:
		case <-prune.Done:
			o.T.Fatalf("prune has not sent %q", text)
		}
		func() {
			defer release()
			do()
		}()
		prune.Exit(code, says...)
	})
}

// These cases run without the audit, which would notice most of them too.
func TestAChangeDuringAPrunePreventsTheDrop(t *testing.T) {
	t.Parallel()
	const (
		list     = "walferry:leaves"
		truncate = "share row exclusive"
		drop     = "lock table only"
		insert   = "INSERT INTO outbox SELECT * FROM staged"
		detach   = "ALTER TABLE outbox DETACH PARTITION outbox_1;"
		exchange = "ALTER TABLE outbox_1 RENAME TO former; ALTER TABLE staged RENAME TO outbox_1;"
		attach   = "ALTER TABLE outbox ATTACH PARTITION outbox_1 FOR VALUES FROM (MINVALUE) TO (now() - interval '8 days')"
	)
	for name, c := range map[string]struct {
		before, sql string
		left        int64
	}{
		"attached":                 {list, detach + exchange + attach, 1},
		"inserted":                 {truncate, insert, 1},
		"updated":                  {truncate, "UPDATE outbox SET payload = '2' WHERE ctid = '(0,1)'", 1},
		"exchanged":                {truncate, exchange, 1},
		"detached":                 {truncate, detach, 10},
		"rewritten":                {truncate, "VACUUM FULL outbox_1", 10},
		"inserted after TRUNCATE":  {drop, insert, 1},
		"exchanged after TRUNCATE": {drop, exchange, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, servers.NewestPostgres, "at")
			o.create(10*day, 8*day)
			o.configure()
			o.insert(10, 9*day, time.Second)
			o.Exec("CREATE TABLE staged (LIKE outbox INCLUDING DEFAULTS); INSERT INTO staged VALUES (gen_random_uuid(), " + o.value(9*day) + ")")
			o.pruneAround(c.before, func() { o.Exec(c.sql) }, "dropped 0 partitions")
			o.expectRows("outbox_1", c.left)
		})
	}
}

func TestADropGivesWayToAWriter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		version string
		wait    time.Duration // of the writer, before the first read
		drops   bool
	}{
		"after a second":    {servers.NewestPostgres, time.Second, false},
		"not at once":       {"17", 0, true},
		"at once before 17": {"16", 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newAgedOutbox(t, c.version, "id")
			o.create(10*day, 8*day)
			o.Exec("ALTER TABLE outbox_1 SET (fillfactor = 10)") // so that it is read in several steps
			o.configure()
			o.insert(30_000, 9*day, time.Millisecond)
			writer := o.Connect()
			updated := make(chan error, 1)
			update := func() {
				go func() {
					_, err := writer.Exec(t.Context(), updateOfAnyPartition)
					updated <- err
				}()
				o.AwaitQuery("1", "SELECT count(*) FROM pg_locks WHERE relation = 'outbox_1'::regclass AND NOT granted")
				<-time.After(c.wait)
			}
			if c.drops {
				o.pruneAround("walferry:new", update, "deleted 0 rows, dropped 1 partition")
			} else {
				o.pruneAround("walferry:new", update, "deleted 30000 rows", "1 partition stays")
			}
			o.Check(<-updated)
			o.Check(writer.Close(t.Context()))
			if !c.drops {
				o.prune(0, "dropped 1 partition")
			}
		})
	}
}

func TestKeepLeavesABusyPartitionForItsNextRun(t *testing.T) {
	eachAgeColumn(t, func(o *agedOutbox) {
		o.create(10*day, 8*day+time.Hour, 7*day+time.Hour)
		o.configure(withAudit, site.Keys{Database: "keep: 7d"})
		o.own("outbox", "outbox_1", "outbox_2", "outbox_rest")
		o.insert(10, 9*day, time.Second)
		o.insert(10, 8*day, time.Second)
		dump := o.Connect()
		_, err := dump.Exec(o.T.Context(), "BEGIN; LOCK outbox IN ACCESS SHARE MODE")
		o.Check(err)
		o.keep()
		o.expectRows("outbox_1", 0) // it has waited for more than a day
		o.expectRows("outbox_2", 10)

		o.Check(dump.Close(o.T.Context()))
		o.keep()
		o.expectRows("pg_class WHERE relname IN ('outbox_1', 'outbox_2')", 0)
		o.sendAndAudit()
	})
}

func TestARowWithoutAnAgePreventsTheDrop(t *testing.T) {
	t.Parallel()
	for _, keys := range []site.Keys{withAudit, {}} {
		o := newAgedOutbox(t, servers.NewestPostgres, "id")
		o.create(10*day, 8*day)
		o.configure(keys)
		o.insert(10, 9*day, time.Second)
		o.Exec("INSERT INTO outbox (id) SELECT overlay(id::text PLACING '4' FROM 15)::uuid FROM outbox LIMIT 1")
		o.prune(1, "deleted 10 rows, dropped 0 partitions")
		o.expectRows("outbox_1", 1)
	}
}
