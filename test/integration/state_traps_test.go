package integration

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/wiring"
)

// coveringCheckpoint returns the stored checkpoint, and checks that the slot has not confirmed more.
func (w *world) coveringCheckpoint() *checkpoint.Checkpoint {
	w.t.Helper()
	confirmed := w.confirmed()
	c, err := w.wiring().ReadCheckpoint(w.t.Context())
	if err != nil || c == nil || confirmed > c.Pos {
		w.t.Fatalf("the slot is at %s, and the checkpoint is %+v: %v", confirmed, c, err)
	}
	return c
}

// hurry waits as a command does, until everything so far is confirmed.
func (w *world) hurry() {
	w.t.Helper()
	defer state.Hurry(w.t.Context(), wiring.State(w.wiring()))()
	w.awaitCaughtUp()
}

func (r *running) awaitHint(text string) {
	r.t.Helper()
	await(r.t, "the hint "+text, func() error {
		if s := r.bridge.Status(); s.State != bridge.Waiting || !strings.Contains(s.Hint, text) {
			return fmt.Errorf("%s: %s: %s", s.State, s.LastError, s.Hint)
		}
		return nil
	})
}

func TestPostgresStateIsRestoredWithTheData(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	f := newFileWorld(t, pg.DSN("postgres"))
	d := &disks{pg, []*world{f.world}}
	f.setup()
	f.insert("k", "1")
	d.copy(t)
	f.insert("k", "2")
	f.catchUp()
	d.swap(t)
	f.insert("k", "3")
	f.exec("SELECT pg_switch_wal()") // the end of the WAL does not show the restore any more

	f.ends("doctor", 1, "older than its copy")
	f.ends("run", 67, "older than its copy", "--accept-gap")
	f.ends("run --accept-gap --until-lsn "+f.walEnd(), 0)
	f.catchUp()
	f.fileHas("1 2 1 3")

	if err := os.Truncate(f.cfg.Sink.File+".checkpoint", 10); err != nil {
		t.Fatal(err)
	}
	f.ends("run", 1, "the copy of the checkpoint, cannot be read")
	if err := os.Remove(f.cfg.Sink.File + ".checkpoint"); err != nil {
		t.Fatal(err)
	}
	f.ends("doctor", 1, "would go unnoticed")
}

// Postgres 14 also sends transactions without changes, and FOR ALL TABLES sends the checkpoints themselves.
func TestPostgresStateDoesNotFeedItself(t *testing.T) {
	for _, version := range oldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			w := bareWorld(t, ownPostgres(t, version, servers.PostgresOptions{}).DSN("postgres"), "", stateInPostgres(t))
			w.exec("CREATE PUBLICATION walferry FOR ALL TABLES WITH (publish_via_partition_root = true)")
			w.setup()
			r := w.run("")
			w.insert("k", "1")
			await(t, "a checkpoint of the event", func() error {
				if c := w.coveringCheckpoint(); c.Last.LSN == 0 || w.confirmed() <= c.Last.LSN {
					return fmt.Errorf("it is at %s", c.Pos)
				}
				return nil
			})
			first, asked := w.coveringCheckpoint(), map[string]bool{}
			await(t, "five checkpoints to be postponed", func() error {
				asked[w.query("SELECT concat(max(query_start)) FROM pg_stat_activity WHERE query LIKE 'select pg_try_advisory%'")] = true
				if c := w.coveringCheckpoint(); c.Pos != first.Pos && c.Time.Sub(first.Time) < 30*time.Second {
					t.Fatalf("a checkpoint without events after %s", c.Time.Sub(first.Time))
				}
				if len(asked) <= 5 {
					return fmt.Errorf("%d so far", len(asked))
				}
				return nil
			})
			for range 4 { // more than fit into the test's patience at the idle rate
				w.hurry()
			}
			if took := w.coveringCheckpoint().Time.Sub(first.Time); took > patience {
				t.Errorf("the bridge does not hurry: %s", took)
			}
			r.drain()
			w.fileHas("1")
		})
	}
}

func TestPostgresStateInAFastShutdown(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	w := newWorld(t, pg.DSN("postgres"), stateInPostgres(t))
	w.cfg.Databases[0].ShutdownGrace, w.cfg.Checkpoint.Interval = time.Hour, time.Hour // only the failed write can end the stream
	before := w.coveringCheckpoint()
	r := w.run("")
	await(t, "the session's first checkpoint", func() error {
		if w.coveringCheckpoint().Time.Equal(before.Time) {
			return fmt.Errorf("it is at %s", before.Pos)
		}
		return nil
	})
	w.insert("k", "1")
	w.fileHas("1")
	if err := pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	(&disks{pg, []*world{w}}).start(t)
	w.coveringCheckpoint()
	w.insert("k", "2")
	w.fileHas("1 1 2")
	r.drain()
}

// fillDisk makes each write to the state fail as on a full disk. A real one would need a file system of its own, and so root.
func (w *world) fillDisk() (free func()) {
	w.exec(`CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$`)
	for _, table := range []string{"writers", "checkpoints", "dead_letters"} {
		w.exec("CREATE TRIGGER full_disk BEFORE INSERT OR UPDATE ON walferry_state." + table + " EXECUTE FUNCTION full_disk()")
	}
	return func() {
		w.exec("CREATE OR REPLACE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$")
	}
}

func TestPostgresStateThatCannotBeWritten(t *testing.T) {
	for name, block := range map[string]func(*world) (free func()){
		"full disk": (*world).fillDisk,
		"read-only": func(w *world) func() {
			w.exec("ALTER DATABASE " + w.prefix + " SET default_transaction_read_only = on")
			w.exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
				WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`)
			return func() { w.exec("ALTER DATABASE " + w.prefix + " RESET default_transaction_read_only") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, newest(t), stateInPostgres(t))
			r := w.run("")
			r.awaitState(bridge.Streaming)
			free := block(w)
			w.insert("k", "1")
			r.awaitHint("free some space")
			if c := w.coveringCheckpoint(); c.Last.LSN != 0 {
				t.Errorf("the checkpoint covers the event: %+v", c)
			}
			sent := strings.Repeat("1 ", len(w.records()))
			free()
			w.insert("k", "2")
			w.fileHas(sent + "1 2")
			w.hurry()
			r.drain()
		})
	}
}

func TestPostgresStateWithoutItsSynchronousStandby(t *testing.T) {
	t.Parallel() // it waits for the store's timeout
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	w := newWorld(t, pg.DSN("postgres"), stateInPostgres(t))
	standby := func(name string) {
		if err := pg.SetConf(t.Context(), map[string]string{"synchronous_standby_names": name}); err != nil {
			t.Fatal(err)
		}
	}
	w.exec("SET synchronous_commit = local")
	r := w.run("")
	r.awaitState(bridge.Streaming)
	standby("absent")
	w.exec("CHECKPOINT") // the checkpointer is what turns the waiting on
	w.insert("k", "1")
	r.awaitHint("synchronous standby")
	if c := w.coveringCheckpoint(); c.Last.LSN != 0 && w.confirmed() > c.Last.LSN {
		t.Error("the event is confirmed, although no standby has its checkpoint")
	}
	standby("")
	w.hurry()
	r.drain()
	if len(w.records()) == 0 {
		t.Error("the event is lost")
	}
}

func TestPostgresStateIsDurable(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"synchronous_commit": "off", "wal_writer_delay": "10s"}})
	w := bareWorld(t, pg.DSN("postgres"), "", stateInPostgres(t))
	p, ctx := w.statePlace(), t.Context()
	flushes := func(what string, write func() error) {
		t.Helper()
		before := w.query("SELECT pg_current_wal_insert_lsn()::text")
		if err := write(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if w.query("SELECT (pg_current_wal_flush_lsn() > $1::pg_lsn)::text", before) != "true" {
			t.Errorf("%s is not on disk", what)
		}
	}
	var store checkpoint.Store
	var retry state.Retry
	letter, letters := &state.Letter{ID: "1"}, p.Letters.Writer()
	defer letters.Close()
	flushes("the tables", func() error { return p.Store.Prepare(ctx, "7000", func(string) {}) })
	flushes("an epoch", func() (err error) { store, err = p.Store.Acquire(ctx, "7000"); return err })
	defer store.Close()
	flushes("a retry's epoch", func() (err error) { retry, err = p.Letters.Retry(ctx, "7000", p.Sink); return err })
	defer retry.Close(context.Background())
	flushes("a note", func() error { return state.Put(ctx, p.Store, p.Key+"/note", []byte("note")) })
	flushes("a letter", func() error { return letters.Add(ctx, retry.Sink(), letter, time.Now(), func(error) {}) })
	if err := retry.Resolve(ctx, letter, state.Discarded); err != nil {
		t.Fatal(err)
	}
	flushes("its outcome", func() error { return retry.Commit(ctx) })
	flushes("a checkpoint", func() error { return store.Write(ctx, state.Values{p.Key: []byte("last")}) })
	if err := pg.Kill(); err != nil {
		t.Fatal(err)
	}
	(&disks{pg, []*world{w}}).start(t)
	if values, err := p.Store.Read(ctx); err != nil || string(values[p.Key]) != "last" {
		t.Errorf("after a crash the store has %q: %v", values, err)
	}
}
