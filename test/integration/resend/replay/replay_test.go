package replay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

// slotState is all that replays must leave alone.
func slotState(w *world.World) string {
	w.T.Helper()
	return w.Query("SELECT string_agg(concat_ws(' ', slot_name, restart_lsn, confirmed_flush_lsn, temporary), '; ' ORDER BY slot_name) FROM pg_replication_slots WHERE database = $1", w.Prefix)
}

// What was published between two positions is published again, byte for byte and in order, to topics of its own; neither the
// slots nor the checkpoint are touched. What is not kept is refused.
func TestReplay(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Retained(t, admin, nil)
		o := w.Wiring()
		w.Order("k", `"before"`)
		w.DrainAll()
		if _, err := replay.Save(t.Context(), wiring.Process{}.Open(o), "deploy", false); err != nil {
			t.Fatal(err)
		}
		want := w.Order("k", `"first"`)
		w.Exec("BEGIN")
		want = world.Concat(want, w.Order("k", `"in a transaction"`), w.Order("k", `"with another"`))
		w.Exec("COMMIT")
		w.DrainAll()
		middle := w.Commands().Window().To
		last := w.Order("k", `"last"`)
		w.DrainAll()
		w.Postgres().AwaitNoWalsender()

		slots, live := slotState(w), w.Records()
		report, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromName = "deploy" })
		if err != nil {
			t.Fatal(err)
		}
		copies := w.Kafka().Replayed()
		if report.Events != 4 || report.Transactions != 3 || !report.Complete || len(copies) != 4 {
			t.Errorf("the report is %+v, with %d records; want 4 events of 3 transactions", report, len(copies))
		}
		for i, r := range copies {
			original := live[i+1]
			if r.Topic != "replay."+original.Topic || r.Partition != original.Partition || !bytes.Equal(r.Key, original.Key) || !bytes.Equal(r.Value, original.Value) {
				t.Errorf("record %d is %s/%d %q, want that of %s/%d %q", i, r.Topic, r.Partition, r.Key, original.Topic, original.Partition, original.Key)
			}
			for _, h := range []string{"id", "walferry-position"} {
				if world.Header(r, h) != world.Header(original, h) {
					t.Errorf("record %d has %s %q, want %q", i, h, world.Header(r, h), world.Header(original, h))
				}
			}
			if world.Header(r, "walferry-replay-id") != report.ID {
				t.Errorf("record %d is of replay %q, want %q", i, world.Header(r, "walferry-replay-id"), report.ID)
			}
		}
		world.Await(t, "the end of the replay's own slot", func() error { // which Postgres drops when it notices that the connection has ended
			if now := slotState(w); now != slots {
				return fmt.Errorf("the slots were %s and are %s", slots, now)
			}
			return nil
		})
		report, err = w.Commands().Replaying(func(o *replay.Options) {
			o.Request.FromLSN, o.DryRun = middle, true
		})
		if err != nil || report.Events != 1 || report.First != report.Last || len(w.Kafka().Replayed()) != 4 {
			t.Errorf("a dry run from %s: %+v, %v; want 1 event and no record", middle, report, err)
		}
		var out bytes.Buffer
		if _, err = w.Commands().Replaying(func(o *replay.Options) {
			o.Request.FromName, o.Request.ToLSN, o.Lines, o.Target = "deploy", middle, &out, replay.Target{}
		}); err != nil {
			t.Fatal(err)
		}
		var lines []world.Content
		for line := range strings.Lines(out.String()) {
			var l struct {
				Topic, Key, Value, Position string
				Headers                     map[string]string
			}
			if err := json.Unmarshal([]byte(line), &l); err != nil {
				t.Fatalf("%q: %v", line, err)
			}
			if l.Topic != w.Prefix+".order" || l.Position == "" {
				t.Errorf("a line has topic %q and position %q", l.Topic, l.Position)
			}
			lines = append(lines, world.Content{ID: l.Headers["id"], Key: l.Key, Value: l.Value})
		}
		world.MustEqual(t, "lines", lines, want)
		if _, err = w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN, o.Target = middle, replay.Target{InPlace: true} }); err != nil {
			t.Fatal(err)
		}
		if again := w.Records()[len(live):]; len(again) != 1 || world.Header(again[0], "id") != last[0].ID {
			t.Errorf("in place came %q, want %q", world.IdsOf(again), last[0].ID)
		}

		window := w.Commands().Window()
		w.Commands().MustRefuse(replay.Request{FromLSN: window.From - 1}, "outside of what can be replayed",
			"from "+window.From.String()+" to "+window.To.String(), "--from-table")
		w.Commands().MustRefuse(replay.Request{FromLSN: window.To + 1}, "outside of what can be replayed")
		w.Commands().MustRefuse(replay.Request{FromLSN: window.From, ToLSN: window.To + 1}, "outside of what can be replayed")
		w.Commands().MustRefuse(replay.Request{FromTime: time.Now().Add(-time.Hour)}, "outside of what can be replayed")
		w.Commands().MustRefuse(replay.Request{FromName: "nobody"}, `no checkpoint is saved as "nobody"`)
		w.DrainAll() // the bridge goes on as if nothing had been
		if n := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name LIKE 'walferry_replay_%' AND database = $1", w.Prefix); n != "0" {
			t.Errorf("%s slots of replays are left", n)
		}
	})
}

// The server throws the retention slot away alone: the bridge publishes on, names the setting before and replaces the slot
// afterwards. A slot that only moves when its bounds demand it is no idle one.
func TestRetentionSlotDiesAlone(t *testing.T) {
	problem := func(t *testing.T, r *world.Running, parts ...string) {
		t.Helper()
		world.Await(t, "what the bridge says of the retention slot", func() error {
			s := r.Bridge.Status().Retention
			if s == nil {
				return errors.New("nothing is known of it")
			}
			for _, part := range parts {
				if !strings.Contains(s.Problem, part) {
					return fmt.Errorf("its problem is %q, want %q in it", s.Problem, part)
				}
			}
			if len(parts) == 0 && s.Problem != "" {
				return errors.New(s.Problem)
			}
			return nil
		})
	}
	begin := func(t *testing.T, pg *servers.PG) (*world.World, *world.Running) {
		w := world.Retained(t, pg.DSN("postgres"), func(c *config.Config) { c.Checkpoint.Interval = 100 * time.Millisecond })
		o := w.Options("", zerolog.InfoLevel)
		o.RetainEvery = 100 * time.Millisecond
		r := w.Start(o)
		r.AwaitState(monitor.Streaming)
		return w, r
	}
	for _, version := range []string{"14", "15", "18"} {
		t.Run("max_slot_wal_keep_size of "+version, func(t *testing.T) {
			w, r := begin(t, world.OwnPostgres(t, version, servers.PostgresOptions{
				InitArgs: []string{"--wal-segsize=1"},
				Settings: map[string]string{"max_slot_wal_keep_size": "8MB", "min_wal_size": "2MB", "max_wal_size": "2MB"},
			}))
			w.Exec("CREATE TABLE filler (x text)")
			want := w.Order("k", `"kept"`)
			kept := w.Query("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix+"_retain")
			problem(t, r, "max_slot_wal_keep_size is 8.0 MiB", "retain.max_bytes is not less")
			world.Await(t, "the retention slot to be lost and replaced", func() error {
				w.Exec("INSERT INTO filler SELECT repeat('x', 500) FROM generate_series(1, 2000)")
				w.Exec("CHECKPOINT") // lets the other slot go on
				w.AwaitCaughtUp()
				if !strings.Contains(r.Log.String(), "replaced the retention slot") {
					return errors.New("the log does not say so")
				}
				return nil
			})
			want = world.Concat(want, w.Order("k", `"with the new one"`))
			w.AwaitCaughtUp()
			w.MustPublish("order", want)
			w.Commands().MustRefuse(replay.Request{FromLSN: world.LSNOf(t, kept)}, "outside of what can be replayed")
			problem(t, r, "max_slot_wal_keep_size is 8.0 MiB")
			if s := r.Bridge.Status(); s.Sessions != 1 {
				t.Errorf("%d sessions, want 1", s.Sessions)
			}
			r.Drain()
		})
	}
	t.Run("idle_replication_slot_timeout", func(t *testing.T) {
		w, r := begin(t, world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"idle_replication_slot_timeout": "2s"}}))
		w.Order("k", `"kept"`)
		problem(t, r)
		first := w.Query("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix+"_retain")
		for began := time.Now(); time.Since(began) < 5*time.Second; {
			w.Exec("SELECT pg_sleep(0.2)")
			w.Exec("CHECKPOINT") // looks for idle slots
		}
		problem(t, r)
		if now := w.Query("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix+"_retain"); now != first {
			t.Errorf("it moved from %s to %s, though no bound demands it", first, now)
		}
		r.Drain()
		o := w.Options("", zerolog.InfoLevel) // uses it once a minute
		r = w.Start(o)
		r.AwaitState(monitor.Streaming)
		problem(t, r, "idle_replication_slot_timeout is 2s", "set the timeout to 3m0s or more")
		r.Drain()
	})
}

// Without retain, the status and the metrics show a retention slot until it is gone. The same if `walferry init` creates one for a
// configuration that is newer than the bridge's.
func TestRetentionSlotThatIsLeft(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	o := w.Options("", zerolog.InfoLevel)
	o.Database.Retain, o.RetainEvery = config.Retain{}, 100*time.Millisecond
	registry := prometheus.NewRegistry()
	o.Metrics = bridge.NewMetrics(registry, "test", "test")
	r := w.Start(o)
	w.Order("k", `"kept"`)
	awaitNoticed := func() {
		t.Helper()
		world.Await(t, "the slot to be noticed", func() error {
			s := r.Bridge.Status().Retention
			if s == nil || s.Problem != "" || s.WAL == 0 {
				return fmt.Errorf("the status is %+v", s)
			}
			return nil
		})
	}
	awaitNoticed()
	gauges := func() (n int) {
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if strings.HasPrefix(f.GetName(), "walferry_retention_") {
				n += len(f.GetMetric())
			}
		}
		return n
	}
	if gauges() == 0 {
		t.Error("no metric shows it")
	}
	w.Postgres().DropSlot(w.Prefix + "_retain")
	world.Await(t, "nothing to be said any more", func() error {
		if s := r.Bridge.Status().Retention; s != nil || gauges() > 0 {
			return fmt.Errorf("%d metrics, status %+v", gauges(), s)
		}
		return nil
	})
	if did := strings.Join(w.Commands().Init(), "\n"); !strings.Contains(did, "run `walferry reload`") {
		t.Errorf("init does not say that the bridge must be reloaded: %s", did)
	}
	awaitNoticed()
	r.Drain()
}

// The retention slot goes no further than its bounds demand; the bridge says what it costs and what is wrong with it, and goes on
// without it.
func TestRetentionSlot(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.Retained(t, admin, func(c *config.Config) { c.Databases[0].Retain.MaxBytes = 8 << 20 })
		w.Exec("CREATE TABLE filler (x text)")
		o := w.Options("", zerolog.InfoLevel)
		o.RetainEvery = 100 * time.Millisecond
		r := w.Start(o)
		r.AwaitState(monitor.Streaming)
		status := func(check func(*monitor.RetentionStatus) error) {
			t.Helper()
			world.Await(t, "the retention slot", func() error {
				s := r.Bridge.Status().Retention
				if s == nil {
					return errors.New("nothing is known of it")
				}
				return check(s)
			})
		}
		want := w.Order("k", `"kept"`)
		first := w.Query("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix+"_retain")
		status(func(s *monitor.RetentionStatus) error {
			if s.Problem != "" || s.From != world.LSNOf(t, first).String() {
				return fmt.Errorf("it begins at %s, want %s; problem %q", s.From, first, s.Problem)
			}
			return nil
		})
		w.Exec("INSERT INTO filler SELECT repeat('x', 1000) FROM generate_series(1, 30000)") // 30 MB and more
		want = world.Concat(want, w.Order("k", `"behind it"`))
		status(func(s *monitor.RetentionStatus) error {
			if end := world.LSNOf(t, w.Query("SELECT pg_current_wal_lsn()::text")); world.LSNOf(t, s.From) <= world.LSNOf(t, first) || end-world.LSNOf(t, s.From) > 9<<20 {
				return fmt.Errorf("it begins at %s with WAL up to %s, and began at %s", s.From, end, first)
			}
			if confirmed := w.Postgres().Confirmed(); world.LSNOf(t, s.From) > confirmed {
				return fmt.Errorf("it begins at %s, behind %s, which the bridge has confirmed", s.From, confirmed)
			}
			return nil
		})
		w.Commands().MustRefuse(replay.Request{FromLSN: world.LSNOf(t, first)}, "outside of what can be replayed")
		w.Postgres().DropSlot(w.Prefix + "_retain")
		status(func(s *monitor.RetentionStatus) error {
			if !strings.Contains(s.Problem, "walferry init") {
				return fmt.Errorf("its problem is %q", s.Problem)
			}
			return nil
		})
		w.Commands().MustRefuse(replay.Request{FromLSN: world.LSNOf(t, first)}, "does not exist", "run `walferry init` to create it")
		if !strings.Contains(r.Log.String(), "the retention slot needs attention") {
			t.Error("the log says nothing of a retention slot that is gone")
		}
		want = world.Concat(want, w.Order("k", `"without it"`))
		w.AwaitCaughtUp()
		w.MustPublish("order", want)
		w.Setup()
		status(func(s *monitor.RetentionStatus) error {
			if s.Problem != "" {
				return errors.New(s.Problem)
			}
			return nil
		})
		r.Drain()
	})
}

// A replay that is killed leaves no slot, and goes on where it was.
func TestReplayIsKilledAndResumed(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.DrainAll()
	from := w.Commands().Window().To
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'key-' || n % 50, 'T', to_jsonb(n) FROM generate_series(1, 30000) n")
	w.DrainAll()
	live := w.Records()
	file := w.ConfigFile("")
	c := world.Walferry(t, "replay", "--config", file, "--from-lsn", from.String(), "--rate", "1000")
	world.Await(t, "a part of it to be replayed and kept", func() error {
		if kept := w.Commands().Window().Interrupted; len(kept) == 0 || kept[0].OpenIndex < 3000 {
			return errors.New("not yet")
		}
		return nil
	})
	c.Kill()
	interrupted := w.Commands().Window().Interrupted
	if len(interrupted) != 1 || interrupted[0].Reached < from || interrupted[0].OpenIndex == 0 {
		t.Fatalf("to be resumed are %+v, want one inside of the transaction", interrupted)
	}
	killed := len(w.Kafka().Replayed())
	stdout, _ := world.Walferry(t, "replay", "--config", file, "--resume", interrupted[0].ID, "--rate", "0").Exit(0) // also while the copy is still there
	world.Await(t, "the copies of the slot to be gone", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name LIKE 'walferry_replay_%'"); n != "0" {
			return errors.New(n + " are there")
		}
		return nil
	})
	copies := w.Kafka().Replayed()
	seen := map[string]bool{}
	for _, r := range copies {
		seen[world.Header(r, "walferry-position")] = true
	}
	if len(seen) != len(live) || killed >= len(live) {
		t.Errorf("%d of %d events were replayed, %d before the kill", len(seen), len(live), killed)
	}
	if again := len(copies) - len(live); again > 3000 {
		t.Errorf("%d came again, more than three seconds' worth\n%s", again, stdout)
	}
	if left := w.Commands().Window().Interrupted; len(left) != 0 {
		t.Errorf("%d replays can be resumed, want none", len(left))
	}
	world.Walferry(t, "replay", "--config", file, "--resume", interrupted[0].ID).Exit(1)
}

// A topic that a replay creates has as many partitions as the one that the events went to, and so the same keys in each.
func TestReplayTopicsArePartitionedAlike(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	client, err := kgo.NewClient(kgo.SeedBrokers(world.SharedKafka()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 7, 1, nil, w.Prefix+".order"); err != nil {
		t.Fatal(err)
	}
	w.DrainAll()
	from := w.Commands().Window().To
	for n := range 30 {
		w.Order(fmt.Sprintf("key-%d", n), `"x"`)
	}
	w.DrainAll()
	if _, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN = from }); err != nil {
		t.Fatal(err)
	}
	place := func(records []*kgo.Record) (places []string) {
		for _, r := range records {
			places = append(places, fmt.Sprintf("%s in %d", r.Key, r.Partition))
		}
		slices.Sort(places)
		return places
	}
	if live, copies := place(w.Records()), place(w.Kafka().Replayed()); !slices.Equal(live, copies) {
		t.Errorf("keys are %q, and of the replay %q", live, copies)
	}
}

// What the table still holds can be replayed without any slot.
func TestReplayFromTable(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	want := world.Concat(w.Order("k", "1"), w.Order("k", "2"))
	gone := w.Order("k", "3")
	w.Exec("DELETE FROM outbox WHERE id = $1", gone[0].ID)
	var said []string
	o := replay.Options{DB: w.Open(), Target: replay.Target{Prefix: "replay."}, Say: func(line string) { said = append(said, line) }}
	report, err := replay.FromTable(t.Context(), o)
	if err != nil || report.Events != 2 || !report.Complete {
		t.Fatalf("%+v, %v; want 2 events", report, err)
	}
	if text := strings.Join(said, "\n"); !strings.Contains(text, "Deleted rows and logical messages are missing") || !strings.Contains(text, "by the order column") {
		t.Errorf("it says %q", text)
	}
	copies := w.Kafka().Replayed()
	if got := world.IdsOf(copies); !slices.Equal(got, []string{want[0].ID, want[1].ID}) {
		t.Errorf("replayed are %q, want %q", got, want)
	}
	for _, r := range copies {
		if world.Header(r, "walferry-source") != "table" || world.Header(r, "walferry-position") != "" || world.Header(r, "walferry-replay-id") != report.ID {
			t.Errorf("a record has headers %v", r.Headers)
		}
	}
	w.Exec("UPDATE outbox SET id = gen_random_uuid()") // now the rows have no date
	o.Request.ToTime = time.Now()
	if _, err := replay.FromTable(t.Context(), o); err == nil || !strings.Contains(err.Error(), "track_commit_timestamp") {
		t.Errorf("with a time: %v, want track_commit_timestamp to be named", err)
	}
}

// A replay that is interrupted says how to go on.
func TestReplayIsInterrupted(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.DrainAll()
	from := w.Commands().Window().To
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(n) FROM generate_series(1, 5000) n")
	w.DrainAll()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := replay.Options{DB: w.Open(), Target: replay.Target{Prefix: "replay."}, Say: func(string) {}, Rate: 500}
	o.Progress = func(events int64, _ float64) {
		if events >= 1000 {
			cancel()
		}
	}
	o.Request.FromLSN = from
	report, err := replay.Run(ctx, o)
	if err == nil || report.Complete || report.Events == 0 || report.Events == 5000 || !strings.Contains(err.Error(), "--resume "+report.ID) {
		t.Fatalf("%+v, %v; want to be told how to resume", report, err)
	}
	o.Resume, o.Rate, o.Request = report.ID, 0, replay.Request{}
	o.RateGiven = true
	if rest, err := replay.Run(t.Context(), o); err != nil || !rest.Complete || rest.Events+report.Events < 5000 {
		t.Errorf("%+v, %v; want the rest behind %d", rest, err, report.Events)
	}
}

// A shutdown of Postgres does not wait for a replay, which never confirms anything.
func TestReplayDoesNotHoldUpAShutdown(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{})
	w := world.Retained(t, pg.DSN("postgres"), nil)
	w.DrainAll()
	from := w.Commands().Window().To
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(n) FROM generate_series(1, 20000) n")
	w.DrainAll()
	ended := make(chan error, 1)
	go func() {
		_, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN, o.Rate = from, 500 })
		ended <- err
	}()
	world.Await(t, "the replay to begin", func() error {
		if len(w.Commands().Window().Interrupted) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	if err := pg.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "--resume") {
		t.Errorf("the replay ended with %v, want to be interrupted, and told how to resume", err)
	}
	if log := pg.Log(); strings.Contains(log, "replication timeout") {
		t.Errorf("the shutdown has waited until Postgres gave up on the replay:\n%s", log)
	}
	if err := pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Postgres().Reconnect()
}

// A saved checkpoint is of no use to a replay if nothing keeps the WAL after it: `checkpoint save` says so, and not the replay on the day when it
// is needed.
func TestCheckpointSaveWithoutRetain(t *testing.T) {
	world.Parallel(t)
	for _, retain := range []bool{false, true} {
		w := world.New(t, world.Newest(t), func(c *config.Config) {
			if retain {
				world.Retaining(c)
			}
		})
		out, _ := world.Walferry(t, "checkpoint", "save", "before-deploy", "--config", w.ConfigFile("")).Exit(0)
		if warned := strings.Contains(out, "Set retain.max_bytes, run `walferry init"); !strings.Contains(out, " as before-deploy\n") || warned == retain {
			t.Errorf("with retain %t it says %q", retain, out)
		}
		if retain {
			w.Postgres().DropSlot(w.Prefix + "_retain")
		}
	}
}
