package state

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// coveringCheckpoint returns the stored checkpoint, and checks that the slot has not confirmed more.
func coveringCheckpoint(w *world.World) *checkpoint.Checkpoint {
	w.T.Helper()
	confirmed := w.Postgres().Confirmed()
	c, err := w.Open().ReadCheckpoint(w.T.Context())
	if err != nil || c == nil || confirmed > c.Pos {
		w.T.Fatalf("the slot is at %s, and the checkpoint is %+v: %v", confirmed, c, err)
	}
	return c
}

// hurry waits as a command does, until everything so far is confirmed.
func hurry(w *world.World) {
	w.T.Helper()
	defer state.Hurry(w.T.Context(), w.Open().Store)()
	w.AwaitCaughtUp()
}

func awaitHint(r *world.Running, text string) {
	r.T.Helper()
	world.Await(r.T, "the hint "+text, func() error {
		if s := r.Bridge.Status(); s.State != monitor.Waiting || !strings.Contains(s.Hint, text) {
			return fmt.Errorf("%s: %s: %s", s.State, s.LastError, s.Hint)
		}
		return nil
	})
}

func TestPostgresStateIsRestoredWithTheData(t *testing.T) {
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	f := newFileWorld(t, pg.DSN("postgres"))
	d := &world.Disks{Pg: pg, Worlds: []*world.World{f.World}}
	f.Setup()
	f.Insert("k", "1")
	d.Copy(t)
	f.Insert("k", "2")
	f.catchUp()
	d.Swap(t)
	f.Insert("k", "3")
	f.Exec("SELECT pg_switch_wal()") // the end of the WAL does not show the restore any more

	f.ends("doctor", 1, "older than its copy")
	f.ends("init", 0, "older than its copy", "`walferry run --accept-gap", "next: follow the hint")
	f.ends("run", 67, "older than its copy", "--accept-gap")
	f.ends("run --accept-gap --until-lsn "+f.Postgres().WALEnd(), 0)
	f.catchUp()
	fileHas(f.World, "1 2 1 3")
	f.ends("init", 0, "next: start or reload")

	if err := os.Truncate(f.Cfg.Sink.File+".checkpoint", 10); err != nil {
		t.Fatal(err)
	}
	f.ends("run", 1, "the copy of the checkpoint, cannot be read")
	if err := os.Remove(f.Cfg.Sink.File + ".checkpoint"); err != nil {
		t.Fatal(err)
	}
	f.ends("doctor", 1, "would go unnoticed")
}

// Postgres 14 also sends transactions without changes, and FOR ALL TABLES sends the checkpoints themselves.
func TestPostgresStateDoesNotFeedItself(t *testing.T) {
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{Settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"}})
			w := world.Bare(t, pg.DSN("postgres"), "", world.StateInPostgres(t))
			w.Exec("CREATE EXTENSION pg_stat_statements")
			w.Exec("CREATE PUBLICATION walferry FOR ALL TABLES WITH (publish_via_partition_root = true)")
			w.Setup()
			r := w.Run("")
			w.Insert("k", "1")
			world.Await(t, "a checkpoint of the event", func() error {
				if c := coveringCheckpoint(w); c.Last.LSN == 0 || w.Postgres().Confirmed() <= c.Last.LSN {
					return fmt.Errorf("it is at %s", c.Pos)
				}
				return nil
			})
			first, asked := coveringCheckpoint(w), map[string]bool{}
			world.Await(t, "five checkpoints to be postponed", func() error {
				asked[w.Query("SELECT concat(sum(calls)) FROM pg_stat_statements WHERE query LIKE '%not pg_try_advisory_xact_lock%'")] = true
				if c := coveringCheckpoint(w); c.Pos != first.Pos && c.Time.Sub(first.Time) < 30*time.Second {
					t.Fatalf("a checkpoint without events after %s", c.Time.Sub(first.Time))
				}
				if len(asked) <= 5 {
					return fmt.Errorf("%d so far", len(asked))
				}
				return nil
			})
			for range 4 { // more than fit into the test's patience at the idle rate
				hurry(w)
			}
			if took := coveringCheckpoint(w).Time.Sub(first.Time); took > world.Patience {
				t.Errorf("the bridge does not hurry: %s", took)
			}
			r.Drain()
			fileHas(w, "1")
		})
	}
}

func TestPostgresStateInAFastShutdown(t *testing.T) {
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.New(t, pg.DSN("postgres"), world.StateInPostgres(t))
	w.Cfg.Databases[0].ShutdownGrace, w.Cfg.Checkpoint.Interval = time.Hour, time.Hour // only the failed write can end the stream
	before := coveringCheckpoint(w)
	r := w.Run("")
	world.Await(t, "the session's first checkpoint", func() error {
		if coveringCheckpoint(w).Time.Equal(before.Time) {
			return fmt.Errorf("it is at %s", before.Pos)
		}
		return nil
	})
	w.Insert("k", "1")
	fileHas(w, "1")
	if err := pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	(&world.Disks{Pg: pg, Worlds: []*world.World{w}}).Start(t)
	coveringCheckpoint(w)
	w.Insert("k", "2")
	fileHas(w, "1 1 2")
	r.Drain()
}

func TestPostgresStateThatCannotBeWritten(t *testing.T) {
	w := world.New(t, world.Newest(t), world.StateInPostgres(t))
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	free := w.Postgres().FillDisk()
	w.Insert("k", "1")
	awaitHint(r, "free some space")
	if c := coveringCheckpoint(w); c.Last.LSN != 0 {
		t.Errorf("the checkpoint covers the event: %+v", c)
	}
	sent := strings.Repeat("1 ", len(w.Records()))
	free()
	w.Insert("k", "2")
	fileHas(w, sent+"1 2")
	hurry(w)
	r.Drain()
}

func TestPostgresStateWithoutItsSynchronousStandby(t *testing.T) {
	t.Parallel() // it waits for the store's timeout
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.New(t, pg.DSN("postgres"), world.StateInPostgres(t))
	standby := func(name string) {
		if err := pg.SetConf(t.Context(), map[string]string{"synchronous_standby_names": name}); err != nil {
			t.Fatal(err)
		}
	}
	w.Exec("SET synchronous_commit = local")
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	standby("absent")
	w.Exec("CHECKPOINT") // the checkpointer is what turns the waiting on
	w.Insert("k", "1")
	awaitHint(r, "synchronous standby")
	if c := coveringCheckpoint(w); c.Last.LSN != 0 && w.Postgres().Confirmed() > c.Last.LSN {
		t.Error("the event is confirmed, although no standby has its checkpoint")
	}
	standby("")
	hurry(w)
	r.Drain()
	if len(w.Records()) == 0 {
		t.Error("the event is lost")
	}
}

func TestPostgresStateIsDurable(t *testing.T) {
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{Settings: map[string]string{"synchronous_commit": "off", "wal_writer_delay": "10s"}})
	w := world.Bare(t, pg.DSN("postgres"), "", world.StateInPostgres(t))
	p, ctx := statePlace(w), t.Context()
	flushes := func(what string, write func() error) {
		t.Helper()
		before := w.Query("SELECT pg_current_wal_insert_lsn()::text")
		if err := write(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if w.Query("SELECT (pg_current_wal_flush_lsn() > $1::pg_lsn)::text", before) != "true" {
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
	(&world.Disks{Pg: pg, Worlds: []*world.World{w}}).Start(t)
	if values, err := p.Store.Read(ctx); err != nil || string(values[p.Key]) != "last" {
		t.Errorf("after a crash the store has %q: %v", values, err)
	}
}
