package recovery

import (
	"errors"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

// Whatever may hide a gap while walferry is down stops it when it comes back, with nothing
// confirmed; --accept-gap goes on, once.
func TestGapsWhileDown(t *testing.T) {
	world.Parallel(t)
	const recreateSlot = "SELECT pg_drop_replication_slot('SLOT'); SELECT pg_create_logical_replication_slot('SLOT', 'pgoutput')"
	for name, test := range map[string]struct{ sql, says string }{
		"publication recreated":             {"DROP PUBLICATION walferry; CREATE PUBLICATION walferry FOR TABLE outbox WITH (publish = 'insert')", "publication was recreated or altered"},
		"publication altered, altered back": {"ALTER PUBLICATION walferry SET (publish = 'delete'); ALTER PUBLICATION walferry SET (publish = 'insert')", "publication was recreated or altered"},
		"table taken out and put back":      {"ALTER PUBLICATION walferry DROP TABLE outbox; ALTER PUBLICATION walferry ADD TABLE outbox", "public.outbox was taken out of the publication and put back"},
		"slot recreated":                    {"INSERT INTO outbox (aggregatetype, aggregateid, type) VALUES ('order', 'lost', 'T'); " + recreateSlot, "ahead of the checkpoint"},
		"slot advanced":                     {"INSERT INTO outbox (aggregatetype, aggregateid, type) VALUES ('order', 'lost', 'T'); SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())", "ahead of the checkpoint"},
		"slot dropped":                      {"SELECT pg_drop_replication_slot('SLOT')", "does not exist any more"},
	} {
		t.Run(name, func(t *testing.T) {
			world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
				w := world.New(t, admin, nil)
				want := w.Order("k", "1")
				w.DrainAll()
				world.Await(t, "the slot to be free", func() error {
					if pid := w.Query("SELECT coalesce(max(active_pid)::text, '') FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); pid != "" {
						return errors.New("walsender " + pid + " holds it")
					}
					return nil
				})
				for statement := range strings.SplitSeq(strings.ReplaceAll(test.sql, "SLOT", w.Prefix), ";") {
					w.Exec(statement) // each in its own transaction
				}
				w.MustStop(bridge.Gap, test.says, "--accept-gap")
				w.MustPublish("order", want)
				if name == "slot dropped" {
					if _, err := w.Commands().TryInit(true); err != nil {
						t.Fatal(err)
					}
				} else {
					o := w.Options(w.Postgres().WALEnd(), zerolog.InfoLevel)
					o.AcceptGap = true
					r := w.Start(o)
					if err := r.Wait(); err != nil {
						t.Fatal(err)
					}
					if !strings.Contains(r.Log.String(), "a gap is accepted") {
						t.Errorf("the log does not tell of the gap:\n%s", r.Log)
					}
				}
				want = world.Concat(want, w.Order("k", "2"))
				w.DrainAll()
				w.MustPublish("order", want)
			})
		})
	}
}

// A partition is published because its root is.
func TestRootOfAPartitionWasTakenOut(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.Exec("CREATE TABLE root (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb) PARTITION BY LIST (type)")
		w.Exec("CREATE TABLE outbox PARTITION OF root FOR VALUES IN ('T')")
		w.Exec("CREATE PUBLICATION walferry FOR TABLE root WITH (publish = 'insert')")
		w.Setup()
		want := w.Order("k", "1")
		w.DrainAll()
		w.MustPublish("order", want)
		w.Exec("ALTER PUBLICATION walferry DROP TABLE root")
		w.Order("k", "2")
		w.Exec("ALTER PUBLICATION walferry ADD TABLE root")
		w.MustStop(bridge.Gap, "public.outbox was taken out of the publication and put back")
	})
}

// A copy of the server's files that is older than the checkpoint has the same system identifier and timeline, and
// writes other transactions where those that are published were.
func TestServerIsRestoredFromAnOlderCopy(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{})
	w := world.New(t, pg.DSN("postgres"), nil)
	d := &world.Disks{Pg: pg, Worlds: []*world.World{w}}
	want := w.Order("k", "1")
	w.DrainAll()
	d.Copy(t)
	w.Exec("CREATE TABLE filler AS SELECT repeat('x', 500) FROM generate_series(1, 20000)")
	want = world.Concat(want, w.Order("k", "2"))
	w.DrainAll()
	d.Swap(t)
	late := w.Order("k", "3")
	w.MustStop(bridge.Gap, "before the checkpoint", "restored from an older copy")
	w.MustPublish("order", want)
	acceptGap(w)
	w.MustPublish("order", world.Concat(want, late))
}

// acceptGap publishes what there is with --accept-gap.
func acceptGap(w *world.World) {
	w.T.Helper()
	o := w.Options(w.Postgres().WALEnd(), zerolog.InfoLevel)
	o.AcceptGap = true
	if err := w.Start(o).Wait(); err != nil {
		w.T.Fatal(err)
	}
}

// A copy of production's disk, for staging say, whose walferry has the same names on the same brokers: its checkpoint covers
// LSNs at which production has other events.
func TestACopyOfTheServerWritesCheckpoints(t *testing.T) {
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{})
	once, least := world.New(t, pg.DSN("postgres"), world.OnceEach), world.New(t, pg.DSN("postgres"), nil)
	unsent := world.Bare(t, pg.DSN("postgres"), world.Windows1252, nil)
	unsent.Setup()
	d := &world.Disks{Pg: pg, Worlds: []*world.World{unsent, least, once}}
	want := map[*world.World][]world.Content{}
	for _, w := range d.Worlds {
		want[w] = w.Order("k", `"before the copy"`)
		w.DrainAll()
	}
	d.Copy(t)
	d.Swap(t)
	for _, w := range d.Worlds {
		want[w] = world.Concat(want[w], w.Orders(30)) // of the copy
		w.DrainAll()
	}
	d.Swap(t)
	// That the copy is past a transaction which Postgres cannot send does not mean that it was skipped here, or what precedes it.
	ours := unsent.Order("k", "1")
	unsent.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', to_jsonb(chr(129)))")
	unsent.Orders(100)
	unsent.MustStop(bridge.Gap, "another copy of this server")
	o := unsent.Options("", zerolog.InfoLevel)
	o.AcceptGap = true
	unsent.Start(o).MustStop(bridge.Poison, "22P05")
	unsent.MustPublish("order", world.Concat(want[unsent], ours))

	d.Worlds = []*world.World{least, once}
	for _, w := range d.Worlds {
		ours := w.Orders(100)
		w.MustStop(bridge.Gap, "another copy of this server", "checkpoint.topic", "--accept-gap")
		o := recovery.Options{DB: w.Open(), Say: func(line string) { t.Log(line) }}
		world.MustSay(t, world.AsError(t, recovery.RunBridge(t.Context(), bridge.New(wiring.ProcessOf(o.DB), bridge.Options{Settings: o.DB.Settings}), o)), bridge.Gap, "another copy of this server", "--accept-gap")
		w.MustPublish("order", want[w])
		acceptGap(w)
		want[w] = world.Concat(want[w], ours)
		w.MustPublish("order", want[w])
	}
	d.Swap(t) // the copy comes back under the same name
	for _, w := range d.Worlds {
		w.Order("k", `"of the copy"`)
		w.MustStop(bridge.Gap, "copy of")
		w.MustPublish("order", want[w])
	}

	// Without a slot only the rows can tell: by the checkpoint of the copy the first of them are no candidates.
	least.Postgres().DropSlot(least.Prefix)
	least.Orders(400)
	least.Commands().Recover()
	d.Swap(t)
	least.Postgres().DropSlot(least.Prefix)
	ours = least.Orders(400)
	r := least.Commands().Recover()
	if int(r.Sent) >= len(ours) {
		t.Errorf("%d of %d rows were sent: this tests nothing", r.Sent, len(ours))
	}
	r.MustSay(t, "`walferry repair` publishes such rows")
}
