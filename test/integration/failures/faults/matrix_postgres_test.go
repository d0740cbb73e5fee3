//go:build faults

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// stop stops a server and returns how long that took.
func (f *faultRun) stop(pg *servers.PG, mode string, limit time.Duration) time.Duration {
	f.Helper()
	began := time.Now()
	if err := pg.Stop(mode); err != nil {
		f.Fatal(err)
	}
	took := time.Since(began)
	f.within("the "+mode+" stop of Postgres", took, limit)
	return took
}

func (f *faultRun) start(pg *servers.PG) {
	f.Helper()
	if err := pg.Start(context.Background()); err != nil {
		f.Fatal(err)
	}
}

// restartPostgres restarts each version under load, as an upgrade does.
func restartPostgres(f *faultRun) {
	longest := time.Duration(0)
	for _, version := range servers.PostgresVersions() {
		pg := world.OwnPostgres(f.T, version, servers.PostgresOptions{})
		w := world.New(f.T, pg.DSN("postgres"), nil)
		l := f.load(w)
		w.Daemon("").AwaitStreaming()
		for range 3 {
			l.More(100)
			longest = max(longest, f.stop(pg, "fast", 2*time.Second))
			f.start(pg)
			back := time.Now()
			w.Postgres().Reconnect()
			f.recovered(w, back, w.Postgres().InsertLSN())
		}
		duplicates := f.verify(l)
		f.note("%s: %d duplicates", version, duplicates)
		if duplicates != 0 {
			f.Errorf("Postgres %s: %d duplicates, want 0: the server waits until all that it has sent is confirmed", version, duplicates)
		}
	}
	f.note("longest stop %s", short(longest))
}

// crashPostgres crashes the server again and again.
func crashPostgres(f *faultRun) {
	for _, version := range []string{"14", "16", "18"} {
		pg := world.OwnPostgres(f.T, version, servers.PostgresOptions{})
		w := world.New(f.T, pg.DSN("postgres"), nil)
		l := f.load(w)
		w.Daemon("").AwaitStreaming()
		for round := range 10 {
			l.More(f.random.IntN(60))
			if round%2 == 0 {
				f.stop(pg, "immediate", 2*time.Second)
			} else if err := pg.Kill(); err != nil {
				f.Fatal(err)
			}
			f.start(pg)
			if round%5 == 4 { // else the next crash may come before it
				back := time.Now()
				w.Postgres().Reconnect()
				f.recovered(w, back, w.Postgres().InsertLSN())
			}
		}
		f.verify(l)
	}
}

// stopPostgresWithoutKafka stops each version while nothing is acknowledged.
func stopPostgresWithoutKafka(f *faultRun) {
	broker, longest := world.BreakableKafka(f.T), time.Duration(0)
	for _, version := range servers.PostgresVersions() {
		pg := world.OwnPostgres(f.T, version, servers.PostgresOptions{})
		w := world.New(f.T, pg.DSN("postgres"), world.On(broker.Addr()))
		l := f.load(w)
		admin := world.FreeAddr(f.T)
		w.Daemon(admin).AwaitStreaming()
		l.More(50)
		end := world.Outage(f.T, broker)
		awaitStalled(f.T, admin)
		longest = max(longest, f.stop(pg, "fast", 6*time.Second)) // shutdown_grace is 5 s
		f.start(pg)
		end()
		back := time.Now()
		w.Postgres().Reconnect()
		f.recovered(w, back, w.Postgres().InsertLSN())
		f.verify(l)
	}
	f.note("longest stop %s", short(longest))
}

// statusOf returns the status of a process, as its admin address has it.
func statusOf(admin string) (s monitor.Status) {
	var all []monitor.Status
	if code, body := site.Get("http://" + admin + "/status"); code != http.StatusOK || json.Unmarshal([]byte(body), &all) != nil || len(all) != 1 {
		return s
	}
	return all[0]
}

// awaitStalled waits until events of a process are on their way to Kafka and nothing comes back.
func awaitStalled(t *testing.T, admin string) {
	t.Helper()
	world.Await(t, "a stall", func() error {
		if s := statusOf(admin); s.State != monitor.Streaming || s.Inflight == 0 || time.Since(s.LastProgress) < 300*time.Millisecond {
			return fmt.Errorf("state %q, %d in flight, last progress %s ago", s.State, s.Inflight, time.Since(s.LastProgress))
		}
		return nil
	})
}

// terminateWalsender ends 60 walsenders, at most one in a second. Every second one must first have made progress. The
// others are ended wherever they are.
func terminateWalsender(f *faultRun) {
	const walsenders = 60
	w := world.New(f.T, world.Newest(f.T), nil)
	l := f.load(w)
	c := w.Daemon("")
	c.AwaitStreaming()
	gap := longestGap(f.T, w)
	pid := ""
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for round := range walsenders {
		pid = w.Postgres().AwaitWalsender(pid)
		if round%2 == 0 {
			awaitConfirmation(w)
		}
		<-tick.C
		w.Query("SELECT pg_terminate_backend($1::int)::text", pid)
	}
	longest := gap()
	f.note("%d terminated, %d sessions, longest time without progress %s", walsenders, len(c.LogLines("streaming")), short(longest))
	// A session has to decode from restart_lsn on, which moves every 15 s, before it makes progress.
	f.within("the longest time without progress", longest, 30*time.Second)
	f.verify(l)
}

// awaitConfirmation waits until more is confirmed than now.
func awaitConfirmation(w *world.World) {
	w.T.Helper()
	before := w.Postgres().Confirmed()
	world.Await(w.T, "a confirmation", func() error {
		if w.Postgres().Confirmed() == before {
			return fmt.Errorf("the slot stays at %s", before)
		}
		return nil
	})
}

// longestGap watches confirmed_flush_lsn under load until it is asked for the longest time that it stood still.
func longestGap(t *testing.T, w *world.World) (end func() time.Duration) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	conn, err := pgx.Connect(ctx, w.DSN())
	if err != nil {
		t.Fatal(err)
	}
	result := make(chan time.Duration, 1)
	go func() {
		defer func() { _ = conn.Close(context.Background()) }()
		tick := time.NewTicker(25 * time.Millisecond)
		defer tick.Stop()
		last, since, longest := "", time.Now(), time.Duration(0)
		for ctx.Err() == nil {
			var now string
			if conn.QueryRow(ctx, "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix).Scan(&now) == nil && now != last {
				last, since = now, time.Now()
			}
			longest = max(longest, time.Since(since))
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
		}
		result <- longest
	}()
	t.Cleanup(stop)
	return func() time.Duration { stop(); return <-result }
}

// idleTimeout has Postgres 18 throw a slot away that nobody reads.
func idleTimeout(f *faultRun) {
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{Settings: map[string]string{"idle_replication_slot_timeout": "1s"}})
	w := world.New(f.T, pg.DSN("postgres"), nil)
	w.Insert("k", "1")
	world.Await(f.T, "the slot to be invalidated", func() error {
		w.Exec("CHECKPOINT")
		if reason := w.Query("SELECT coalesce(invalidation_reason, '') FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); reason != "idle_timeout" {
			return fmt.Errorf("invalidation_reason is %q", reason)
		}
		return nil
	})
	r := w.MustStop(bridge.Lost, "idle_timeout")
	f.note("%s", r.Err)
}

// filler writes WAL that has nothing to do with the outbox.
func filler(w *world.World, bytes int64) {
	w.T.Helper()
	w.Exec("CREATE TABLE IF NOT EXISTS filler (id int, filler text)")
	for start := w.Postgres().InsertLSN(); int64(w.Postgres().InsertLSN()-start) < bytes; {
		w.Exec("INSERT INTO filler SELECT n, repeat('x', 1500) FROM generate_series(1, 40000) n")
		w.Exec("TRUNCATE filler")
	}
}

// kept returns how much WAL the slot holds back.
func kept(w *world.World) int64 {
	w.T.Helper()
	return int64(w.Postgres().InsertLSN() - w.Postgres().LSN("SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix))
}

// walPerRow is how much WAL rows 35 and 42 write.
const walPerRow = 2 << 30

// idleOutbox writes WAL elsewhere.
func idleOutbox(f *faultRun) {
	const limit = 100 << 20
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{Settings: map[string]string{"max_wal_size": "512MB"}})
	w := world.New(f.T, pg.DSN("postgres"), nil)
	c := w.Daemon("")
	c.AwaitStreaming()
	began, most := time.Now(), int64(0)
	for range walPerRow / limit {
		filler(w, limit)
		w.AwaitCaughtUp()
		w.Exec("CHECKPOINT")
		world.Await(f.T, "the WAL to be freed", func() error {
			if n := kept(w); n > limit {
				return fmt.Errorf("%d bytes of WAL are kept", n)
			}
			return nil
		})
		most = max(most, kept(w))
	}
	f.note("%d MiB in %s, at most %d MiB kept", walPerRow>>20, short(time.Since(began)), most>>20)
	f.note("stop %s", short(f.stop(pg, "fast", 2*time.Second)))
	if n := len(c.LogLines("streaming")); n != 1 {
		f.Errorf("%d sessions, want 1", n)
	}
}

// coldStart begins far behind, with hardly any event in between.
func coldStart(f *faultRun) {
	const timeout = 5 * time.Second
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{Settings: map[string]string{"max_wal_size": "4GB"}})
	w := world.New(f.T, pg.DSN("postgres"), func(cfg *config.Config) { senderTimeout(cfg, timeout) })
	want := w.Order("k", "0")
	for i := range 4 {
		filler(w, walPerRow/4)
		want = world.Concat(want, w.Order("k", fmt.Sprint(i+1)))
	}
	behind := int64(w.Postgres().InsertLSN() - w.Postgres().Confirmed())
	began := time.Now()
	c := w.Daemon("")
	w.AwaitCaughtUp()
	took := time.Since(began)
	f.note("%d MiB in %s: %.0f MB/s", behind>>20, short(took), float64(behind)/1e6/took.Seconds())
	if n := len(c.LogLines("streaming")); n != 1 {
		f.Errorf("%d sessions, want 1: a status update was missed", n)
	}
	f.within("to catch up", took, 60*time.Second)
	f.verifyList(w, "order", want)
}

// openTransaction holds a transaction open for two minutes.
func openTransaction(f *faultRun) {
	w := world.New(f.T, world.Newest(f.T), nil)
	w.Exec("CREATE TABLE filler (id int, filler text)")
	l := f.load(w)
	admin := world.FreeAddr(f.T)
	w.Daemon(admin).AwaitStreaming()
	holder, err := pgx.Connect(f.Context(), w.DSN())
	if err != nil {
		f.Fatal(err)
	}
	defer func() { _ = holder.Close(context.Background()) }()
	if _, err := holder.Exec(f.Context(), "BEGIN; INSERT INTO filler VALUES (0)"); err != nil {
		f.Fatal(err)
	}
	gap := longestGap(f.T, w)
	until := time.After(2 * time.Minute)
	for open := true; open; {
		select {
		case <-until:
			open = false
		default:
			l.More(500)
		}
	}
	longest := gap()
	w.Exec("CHECKPOINT")
	var s monitor.Status
	world.Await(f.T, "the two lags to part", func() error {
		s = statusOf(admin)
		if s.RestartLag < 20<<20 || s.ConfirmedLag > s.RestartLag/10 {
			return fmt.Errorf("restart lag %d, confirmed lag %d", s.RestartLag, s.ConfirmedLag)
		}
		return nil
	})
	f.note("longest time without progress %s, restart lag %d MiB, confirmed lag %d KiB", short(longest), s.RestartLag>>20, s.ConfirmedLag>>10)
	f.within("the longest time without progress", longest, 5*time.Second)
	if _, err := holder.Exec(f.Context(), "COMMIT"); err != nil {
		f.Fatal(err)
	}
	l.Stop()
	world.Await(f.T, "the WAL to be freed", func() error {
		w.Exec("CHECKPOINT") // notes the running transactions
		s = statusOf(admin)
		if s.RestartLag > 1<<20 {
			return fmt.Errorf("restart lag %d", s.RestartLag)
		}
		return nil
	})
	f.verify(l)
}

func TestWalsenderIsTerminatedAgainAndAgain(t *testing.T) {
	const rounds = 20
	const grownPause = 2500 * time.Millisecond // the least that a backoff of 5 s leaves after its jitter
	w := world.New(t, world.Newest(t), nil)
	random := world.NewSeed(t)
	l := w.StartLoad(random)
	dials := recordDials(w)
	r := w.Run("")
	pid := w.Postgres().AwaitWalsender("")
	var longest time.Duration
	for round := range rounds {
		if round%2 == 0 { // else it may be too early for any progress
			w.AwaitCaughtUp()
		}
		l.More(random.IntN(20))
		w.Query("SELECT pg_terminate_backend($1::int)::text", pid)
		pid = w.Postgres().AwaitWalsender(pid)
		longest = max(longest, dials.pauseAfter(t, r.Bridge.Status().LastErrorAt))
	}
	t.Logf("%d sessions, the longest pause after one was %s", rounds, longest.Round(time.Millisecond))
	if longest >= grownPause {
		t.Errorf("a pause took %s, want less than %s: every second session made progress", longest, grownPause)
	}
	l.Audit()
	if s := r.Bridge.Status(); s.Sessions <= rounds/2 {
		t.Errorf("%d sessions of %d were streaming", s.Sessions, rounds)
	}
}
