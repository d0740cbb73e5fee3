package polling

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

var rewriteRows = flag.Int("rewrite-rows", 12_000, "the backlog of TestRewritesDuringABacklog")

// rewrite gives all rows a new transaction ID, so that the table looks empty to an older snapshot.
const rewrite = "ALTER TABLE outbox ALTER type TYPE text USING type || '';"

// awaitWaiter waits until a session of the database waits for a lock of that type.
func (w *world) awaitWaiter(locktype string) {
	w.T.Helper()
	w.AwaitQuery("true", `SELECT count(*) > 0 FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE NOT granted AND locktype = $1 AND datname = current_database()`, locktype)
}

// commitWhenAwaited commits as soon as a reader, which has its snapshot by then, waits for the lock of the transaction.
func (s session) commitWhenAwaited() {
	s.T.Helper()
	s.awaitWaiter("relation")
	s.do("COMMIT")
}

// duringSlotCreation starts a command that creates a slot. It runs migration in a transaction that the slot does not wait for, and that commits
// between the slot's snapshot and the first read of the table.
func (w *world) duringSlotCreation(migration string, args ...string) *site.Process {
	w.T.Helper()
	const begin = "BEGIN; SELECT pg_current_xact_id()"
	awaited := func(s session) {
		w.AwaitQuery("true", "SELECT count(*) > 0 FROM pg_stat_activity WHERE $1 = ANY(pg_blocking_pids(pid))", s.conn.PgConn().PID())
	}
	first := w.session(begin)
	p := w.Start(args...)
	awaited(first)
	second := w.session(begin)
	first.do("COMMIT")
	awaited(second)
	third := w.session("BEGIN;" + migration)
	second.do("COMMIT")
	third.commitWhenAwaited()
	return p
}

func TestRewriteBetweenSnapshotAndRead(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		p := w.run()
		for n := range 3 {
			// The first transaction commits a row while the reader waits, and the migration is next in line for the lock.
			w.session("BEGIN; LOCK outbox;" + insert(n) + "COMMIT; BEGIN;" + rewrite).commitWhenAwaited()
		}
		w.Exec(insert(3))
		site.Await(t, "the last event", func() error {
			if got := w.values(); len(got) == 0 || got[len(got)-1] != "3" {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
		p.Stop()
		if got := firstDeliveries(w.values()); strings.Join(got, " ") != "0 1 2 3" {
			t.Errorf("got the events %q, want 0 to 3", got)
		}
	})
}

// firstDeliveries leaves out duplicates. A rewrite moves rows, so those that are in flight cannot be marked.
func firstDeliveries(values []string) (first []string) {
	seen := map[string]bool{}
	for _, v := range values {
		if !seen[v] {
			seen[v], first = true, append(first, v)
		}
	}
	return first
}

func TestRewritesDuringABacklog(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t))
		w.poll += ", batch: 10" // so that the backlog outlasts several rewrites
		w.setUp(way.keys)
		w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'placed', n::text::json FROM generate_series(1, $1) n", *rewriteRows)
		p, migrations, rewrites := w.run(), w.session("SELECT"), 0
		every := time.Tick(2 * time.Second)
		for seen := -1; seen < *rewriteRows; rewrites++ {
			migrations.do("BEGIN;" + rewrite + "SELECT pg_sleep(0.1); COMMIT")
			<-every
			before := seen
			site.Await(t, "more events", func() error {
				seen = len(firstDeliveries(w.values()))
				if seen == before {
					return fmt.Errorf("got %d of %d", seen, *rewriteRows)
				}
				return nil
			})
		}
		p.Stop()
		all := w.values()
		for i, got := range firstDeliveries(all) {
			if got != strconv.Itoa(i+1) {
				t.Fatalf("got event %s in place of %d", got, i+1)
			}
		}
		t.Logf("%d rows, %d rewrites: 0 lost, in order, %d duplicates", *rewriteRows, rewrites, len(all)-*rewriteRows)
	})
}

func TestRewriteDuringTheSwitch(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(apart(t)).setUp(way.keys)
		w.Exec(insert(1, 2))
		w.duringSlotCreation(rewrite, "switch-to-wal").Exit(1, "was rewritten", "polling continues")
		w.Do(0, "switch-to-wal")
		w.expect("1 2")
	})
}
