package outage

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// stopPostgres stops the server, which must not have had to give up on a walsender.
func stopPostgres(t *testing.T, pg *servers.PG, version, mode string) {
	t.Helper()
	if err := pg.Stop(mode); err != nil || strings.Contains(pg.Log(), "replication timeout") {
		t.Errorf("Postgres %s: %s stop: %v\n%s", version, mode, err, pg.Log())
	}
}

func TestPostgresRestartsUnderLoad(t *testing.T) {
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{})
			w := world.New(t, pg.DSN("postgres"), func(cfg *config.Config) { cfg.Databases[0].ShutdownGrace = time.Hour })
			l := w.StartLoad(world.NewSeed(t))
			r := w.Run("")
			for _, mode := range []string{"fast", "immediate"} {
				r.AwaitState(monitor.Streaming)
				l.More(100)
				stopPostgres(t, pg, version, mode) // shutdown_grace is not waited out
				if err := pg.Start(context.Background()); err != nil {
					t.Fatal(err)
				}
			}
			l.Audit()
		})
	}
}

func TestPostgresStopsWithoutKafka(t *testing.T) {
	const grace = 2 * time.Second
	broker := world.BreakableKafka(t)
	type pair struct {
		version string
		pg      *servers.PG
		w       *world.World
		r       *world.Running
	}
	var pairs []pair
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		pg := world.OwnPostgres(t, version, servers.PostgresOptions{})
		w := world.New(t, pg.DSN("postgres"), func(cfg *config.Config) {
			cfg.Kafka.Brokers = []string{broker.Addr()}
			cfg.Databases[0].ShutdownGrace = grace
		})
		w.Insert("k", "0")
		pairs = append(pairs, pair{version, pg, w, w.Run("")})
		w.AwaitCaughtUp()
	}
	end := world.Outage(t, broker)
	var stops sync.WaitGroup
	for _, p := range pairs {
		for i := range 9 {
			p.w.Insert("k", fmt.Sprint(i+1))
		}
		awaitStall(p.r)
		stops.Go(func() { stopPostgres(t, p.pg, p.version, "fast") }) // the fault postgres/stop-without-kafka measures the promise
	}
	stops.Wait()
	for _, p := range pairs {
		if err := p.pg.Start(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	end()
	for _, p := range pairs {
		p.w.Postgres().Reconnect()
		p.w.AwaitCaughtUp()
		var got []string
		for _, r := range p.w.Records() {
			got = append(got, string(r.Value))
		}
		if p.version < "17" {
			// These keep confirmed_flush_lsn in memory: a slot comes back from any restart with what its
			// last change of other kind wrote to disk.
			got = slices.Compact(got)
		}
		if want := "[0 1 2 3 4 5 6 7 8 9]"; fmt.Sprint(got) != want {
			t.Errorf("Postgres %s: records %v, want %s", p.version, got, want)
		}
	}
}

// awaitStall waits until events are on their way to Kafka and nothing comes back.
func awaitStall(r *world.Running) {
	r.T.Helper()
	world.Await(r.T, "a stall", func() error {
		if s := r.Bridge.Status(); s.State != monitor.Streaming || s.Inflight == 0 || time.Since(s.LastProgress) < 300*time.Millisecond {
			return fmt.Errorf("state %s, %d in flight, last progress %s ago", s.State, s.Inflight, time.Since(s.LastProgress))
		}
		return nil
	})
}

func TestSentinelIsTerminated(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	l := w.StartLoad(world.NewSeed(t))
	r := w.Run("")
	r.AwaitState(monitor.Streaming) // until then, the connections of the start have the sentinel's name
	pid := w.Postgres().Walsender()
	sentinel := ""
	for range 3 {
		before := sentinel
		world.Await(t, "a sentinel", func() error {
			sentinel = w.Query(`SELECT coalesce(max(pid)::text, '') FROM pg_stat_activity
				WHERE datname = $1 AND application_name = 'walferry'`, w.Prefix)
			if sentinel == "" || sentinel == before {
				return fmt.Errorf("it is %q", sentinel)
			}
			return nil
		})
		w.Query("SELECT pg_terminate_backend($1::int)::text", sentinel)
		l.More(20)
	}
	if n := l.Audit(); n != 0 {
		t.Errorf("%d duplicates, want 0", n)
	}
	if s := r.Bridge.Status(); s.Sessions != 1 || w.Postgres().Walsender() != pid {
		t.Errorf("%d sessions, walsender %s instead of %s: %s", s.Sessions, w.Postgres().Walsender(), pid, s.LastError)
	}
}

// The standby does not wait for wal_sender_timeout. The fault bridge/two measures how long it takes.
func TestStandbyTakesOverFromAKilledLeader(t *testing.T) {
	w := world.New(t, world.Newest(t), func(cfg *config.Config) { cfg.Databases[0].DSN += "&options=-c%20wal_sender_timeout%3D1h" })
	l := w.StartLoad(world.NewSeed(t))
	leader := w.Daemon("")
	leader.AwaitStreaming()
	r := w.Run("")
	r.AwaitState(monitor.OnStandby)
	l.More(50)
	s := r.Bridge.Status()
	if s.Role != "standby" || !s.Ready || !strings.Contains(s.Holder, "pid "+w.Postgres().Walsender()) || !strings.Contains(s.Holder, "walferry/"+w.Prefix) {
		t.Errorf("role %q, ready %t, holder %q, want a ready standby that names walsender %s", s.Role, s.Ready, s.Holder, w.Postgres().Walsender())
	}
	leader.Kill()
	r.AwaitState(monitor.Streaming)
	if s := r.Bridge.Status(); s.Role != "leader" || s.Holder != "" || s.Sessions != 1 {
		t.Errorf("role %q, holder %q, %d sessions", s.Role, s.Holder, s.Sessions)
	}
	l.Audit()
}

func TestRestartsOfSessionsLeaveNothingBehind(t *testing.T) {
	const rounds = 15
	w := world.New(t, world.Newest(t), nil)
	w.Insert("k", "0")
	w.DrainAll()
	descriptors := func() int {
		entries, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	goroutines, files := runtime.NumGoroutine(), descriptors()
	r := w.Run("")
	running, open := 0, 0
	for round := range rounds {
		w.Insert("k", fmt.Sprint(round))
		w.AwaitCaughtUp()
		pid := w.Postgres().AwaitWalsender("")
		if round == 0 {
			running, open = runtime.NumGoroutine(), descriptors()
		}
		w.Query("SELECT pg_terminate_backend($1::int)::text", pid)
		world.Await(t, "the session to end", func() error {
			if w.Postgres().Walsender() == pid {
				return fmt.Errorf("walsender %s lives", pid)
			}
			return nil
		})
	}
	w.AwaitCaughtUp()
	settled := func(what string, maxGoroutines, maxFiles int) {
		t.Helper()
		world.Await(t, what, func() error {
			if g, f := runtime.NumGoroutine(), descriptors(); g > maxGoroutines || f > maxFiles {
				return fmt.Errorf("%d goroutines and %d files, want at most %d and %d", g, f, maxGoroutines, maxFiles)
			}
			return nil
		})
	}
	settled("a session like the first", running+rounds/3, open+rounds/3) // a leak is one of each session
	if s := r.Bridge.Status(); s.Sessions <= rounds {
		t.Errorf("%d sessions, want %d or more", s.Sessions, rounds+1)
	}
	r.Drain()
	settled("the state before the bridge", goroutines, files)
	t.Logf("goroutines: %d before, %d in the first session, %d after %d sessions; files: %d, %d, %d",
		goroutines, running, runtime.NumGoroutine(), rounds+1, files, open, descriptors())
}
