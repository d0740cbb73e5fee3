package integration

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Whatever may hide a gap while walferry is down stops it when it comes back, with nothing
// confirmed; --accept-gap goes on, once.
func TestGapsWhileDown(t *testing.T) {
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
			onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
				w := newWorld(t, admin, nil)
				want := w.order("k", "1")
				w.drainAll()
				await(t, "the slot to be free", func() error {
					if pid := w.query("SELECT coalesce(max(active_pid)::text, '') FROM pg_replication_slots WHERE slot_name = $1", w.prefix); pid != "" {
						return errors.New("walsender " + pid + " holds it")
					}
					return nil
				})
				for statement := range strings.SplitSeq(strings.ReplaceAll(test.sql, "SLOT", w.prefix), ";") {
					w.exec(statement) // each in its own transaction
				}
				w.mustStop(bridge.Gap, test.says, "--accept-gap")
				w.mustPublish("order", want)
				if name == "slot dropped" {
					if _, err := w.tryInit(true); err != nil {
						t.Fatal(err)
					}
				} else {
					o := w.options(w.walEnd(), zerolog.InfoLevel)
					o.AcceptGap = true
					r := w.start(o)
					if err := r.wait(); err != nil {
						t.Fatal(err)
					}
					if !strings.Contains(r.log.String(), "a gap is accepted") {
						t.Errorf("the log does not tell of the gap:\n%s", r.log)
					}
				}
				want = concat(want, w.order("k", "2"))
				w.drainAll()
				w.mustPublish("order", want)
			})
		})
	}
}

// A partition is published because its root is.
func TestRootOfAPartitionWasTakenOut(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", nil)
		w.exec("CREATE TABLE root (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb) PARTITION BY LIST (type)")
		w.exec("CREATE TABLE outbox PARTITION OF root FOR VALUES IN ('T')")
		w.exec("CREATE PUBLICATION walferry FOR TABLE root WITH (publish = 'insert')")
		w.setup()
		want := w.order("k", "1")
		w.drainAll()
		w.mustPublish("order", want)
		w.exec("ALTER PUBLICATION walferry DROP TABLE root")
		w.order("k", "2")
		w.exec("ALTER PUBLICATION walferry ADD TABLE root")
		w.mustStop(bridge.Gap, "public.outbox was taken out of the publication and put back")
	})
}

// disks are the files of a server and a copy of them, which the server runs on in turn.
type disks struct {
	pg     *servers.PG
	worlds []*world
}

// copy makes the copy while nobody writes.
func (d *disks) copy(t *testing.T) {
	t.Helper()
	if err := d.pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", d.pg.DataDir(), d.pg.DataDir()+".copy").CombinedOutput(); err != nil {
		t.Fatalf("copy the server's files: %v: %s", err, out)
	}
	d.start(t)
}

// swap goes on with the other files.
func (d *disks) swap(t *testing.T) {
	t.Helper()
	data := d.pg.DataDir()
	err := errors.Join(d.pg.Stop("fast"), os.Rename(data, data+".swap"), os.Rename(data+".copy", data), os.Rename(data+".swap", data+".copy"))
	if err != nil {
		t.Fatal(err)
	}
	d.start(t)
}

func (d *disks) start(t *testing.T) {
	t.Helper()
	if err := d.pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, w := range d.worlds {
		w.reconnect()
	}
}

// A copy of the server's files that is older than the checkpoint has the same system identifier and timeline, and
// writes other transactions where those that are published were.
func TestServerIsRestoredFromAnOlderCopy(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	w := newWorld(t, pg.DSN("postgres"), nil)
	d := &disks{pg, []*world{w}}
	want := w.order("k", "1")
	w.drainAll()
	d.copy(t)
	w.exec("CREATE TABLE filler AS SELECT repeat('x', 500) FROM generate_series(1, 20000)")
	want = concat(want, w.order("k", "2"))
	w.drainAll()
	d.swap(t)
	late := w.order("k", "3")
	w.mustStop(bridge.Gap, "before the checkpoint", "restored from an older copy")
	w.mustPublish("order", want)
	w.acceptGap()
	w.mustPublish("order", concat(want, late))
}

// acceptGap publishes what there is with --accept-gap.
func (w *world) acceptGap() {
	w.t.Helper()
	o := w.options(w.walEnd(), zerolog.InfoLevel)
	o.AcceptGap = true
	if err := w.start(o).wait(); err != nil {
		w.t.Fatal(err)
	}
}

// A copy of production's disk, for staging say, whose walferry has the same names on the same brokers: its checkpoint covers
// LSNs at which production has other events.
func TestACopyOfTheServerWritesCheckpoints(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	once, least := newWorld(t, pg.DSN("postgres"), onceEach), newWorld(t, pg.DSN("postgres"), nil)
	unsent := bareWorld(t, pg.DSN("postgres"), windows1252, nil)
	unsent.setup()
	d := &disks{pg, []*world{unsent, least, once}}
	want := map[*world][]content{}
	for _, w := range d.worlds {
		want[w] = w.order("k", `"before the copy"`)
		w.drainAll()
	}
	d.copy(t)
	d.swap(t)
	for _, w := range d.worlds {
		want[w] = concat(want[w], w.orders(30)) // of the copy
		w.drainAll()
	}
	d.swap(t)
	// That the copy is past a transaction which Postgres cannot send does not mean that it was skipped here, or what precedes it.
	ours := unsent.order("k", "1")
	unsent.exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', to_jsonb(chr(129)))")
	unsent.orders(100)
	unsent.mustStop(bridge.Gap, "another copy of this server")
	o := unsent.options("", zerolog.InfoLevel)
	o.AcceptGap = true
	unsent.start(o).mustStop(bridge.Poison, "22P05")
	unsent.mustPublish("order", concat(want[unsent], ours))

	d.worlds = []*world{least, once}
	for _, w := range d.worlds {
		ours := w.orders(100)
		w.mustStop(bridge.Gap, "another copy of this server", "checkpoint.topic", "--accept-gap")
		o := recovery.Options{Options: w.wiring(), Say: func(line string) { t.Log(line) }}
		mustSay(t, asError(t, recovery.RunBridge(t.Context(), bridge.New(bridge.Options{Options: o.Options}), o)), bridge.Gap, "another copy of this server", "--accept-gap")
		w.mustPublish("order", want[w])
		w.acceptGap()
		want[w] = concat(want[w], ours)
		w.mustPublish("order", want[w])
	}
	d.swap(t) // the copy comes back under the same name
	for _, w := range d.worlds {
		w.order("k", `"of the copy"`)
		w.mustStop(bridge.Gap, "copy of")
		w.mustPublish("order", want[w])
	}

	// Without a slot only the rows can tell: by the checkpoint of the copy the first of them are no candidates.
	least.dropSlot(least.prefix)
	least.orders(400)
	least.recover()
	d.swap(t)
	least.dropSlot(least.prefix)
	ours = least.orders(400)
	r := least.recover()
	if int(r.Sent) >= len(ours) {
		t.Errorf("%d of %d rows were sent: this tests nothing", r.Sent, len(ours))
	}
	r.mustSay(t, "`walferry reconcile --repair` publishes such rows")
}
