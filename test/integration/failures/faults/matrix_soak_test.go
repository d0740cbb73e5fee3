//go:build faults

package faults

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/aged"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// soak is a world under load whose parts break in turn.
type soak struct {
	*faultRun
	w       *world.World
	l       *world.Load
	pg      *servers.PG
	cluster *servers.Cluster
	network *netfault.Proxy // before Postgres
	process *world.Command  // the bridge
}

// TestSoak breaks things at random for MINUTES (2), with the delivery that DELIVERY names. SEED repeats the choices of a run
// before, though not their timing. FAULTS, a part of their names, chooses among the faults. The options audit and keep are on.
func TestSoak(t *testing.T) {
	minutes, seed := envNumber(t, "MINUTES", 2), envNumber(t, "SEED", int(time.Now().UnixMilli()))
	world.DefaultDelivery = cmp.Or(os.Getenv("DELIVERY"), world.AtLeastOnce)
	fmt.Printf("soak: SEED=%d MINUTES=%d DELIVERY=%s\n", seed, minutes, world.DefaultDelivery)
	f := &faultRun{T: t, env: &faultEnv{t: t}}
	f.random = rand.New(rand.NewPCG(uint64(seed), 0))
	s := newSoak(f)
	type kind struct {
		name string
		do   func()
	}
	faults := []kind{
		{"kill -9 of the bridge", s.killBridge},
		{"SIGTERM", s.terminateBridge},
		{"Postgres fast restart", s.restartPostgres},
		{"kill -9 of Postgres", s.killPostgres},
		{"walsender terminated", s.terminateWalsender},
		{"kill -9 of a broker", s.killBroker},
		{"restart of a broker", s.restartBroker},
		{"reset", func() { s.network.Reset() }},
		{"reset in a message", func() { s.network.ResetAfter(s.random.IntN(64 << 10)) }},
		{"black hole", s.blackHole},
		{"latency", func() { s.carryFor(late(100 * time.Millisecond)) }},
		{"slices", func() { s.carryFor(sliced) }},
	}
	faults = slices.DeleteFunc(faults, func(k kind) bool { return !strings.Contains(k.name, os.Getenv("FAULTS")) })
	counts, began, n, pruned := map[string]int{}, time.Now(), 0, "0"
	for ; time.Since(began) < time.Duration(minutes)*time.Minute; n++ {
		fault := faults[s.random.IntN(len(faults))]
		counts[fault.name]++
		fault.do()
		s.settle(n%3 != 2) // else the next fault meets the one before
		if n%8 == 3 {
			pruned = awaitPruning(s.w, pruned)
		}
		if n%24 == 19 {
			pruned = s.awaitEndOfPrune()
		}
	}
	s.l.Stop()
	audited := verifyAudit(s)
	a := f.verifyBut(s.l, "")
	if f.exactlyOnce() && a.Duplicates() > 0 {
		t.Errorf("%d duplicates, want none", a.Duplicates())
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		lastWords += fmt.Sprintf("soak: %4d x %s\n", counts[name], name)
	}
	lastWords += audited
	lastWords += fmt.Sprintf("soak: SEED=%d, %s, %s: %d events, %d faults: %d lost, %d phantom, %d altered, %d out of order, %d duplicated, %s\n",
		seed, world.DefaultDelivery, time.Since(began).Round(time.Second), len(a.First), n,
		a.Faults["lost"], a.Faults["phantom"], a.Faults["altered"], a.Faults["order"], a.Duplicates(), f)
}

func envNumber(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

func newSoak(f *faultRun) *soak {
	s := &soak{faultRun: f, cluster: f.threeBrokers()}
	s.pg = world.OwnPostgres(f.T, "18", servers.PostgresOptions{})
	s.network = netfault.NewProxy(f.T, net.JoinHostPort("127.0.0.1", strconv.Itoa(s.pg.Port())))
	s.w = world.Bare(f.T, s.pg.DSN("postgres"), "", func(cfg *config.Config) {
		world.On(s.cluster.Addrs()...)(cfg)
		senderTimeout(cfg, 4*time.Second)
	})
	setUpAudited(s.w)
	aged.FillFor(f.T, s.w.Cfg, 49)
	db := &s.w.Cfg.Databases[0]
	db.DSN = config.Secret(strings.Replace(string(db.DSN), fmt.Sprint(":", s.pg.Port()), s.network.Listener.Addr().String()[len("127.0.0.1"):], 1))
	s.l = f.load(s.w)
	s.l.Rows = "SELECT id FROM outbox UNION ALL SELECT id FROM pruned"
	s.process = s.w.Daemon("")
	s.process.AwaitStreaming()
	return s
}

// settle waits until the bridge has recovered, or only for some load.
func (s *soak) settle(whole bool) {
	s.Helper()
	select {
	case <-s.process.Done:
		s.Fatalf("the bridge has ended by itself: %s\n%s", s.process.Cmd.ProcessState, s.process.Stderr())
	default:
	}
	if whole {
		s.recovered(s.w, time.Now(), s.w.Postgres().InsertLSN())
	}
	s.l.More(s.random.IntN(100))
}

func (s *soak) killBridge() {
	s.process.Kill()
	mustHaveNoAlarm(s.process)
	s.process = s.w.Daemon("")
}

func (s *soak) terminateBridge() {
	s.process.Terminate()
	mustHaveNoAlarm(s.process)
	s.process = s.w.Daemon("")
}

func (s *soak) restartPostgres() {
	s.stop(s.pg, "fast", 6*time.Second)
	s.start(s.pg)
	s.w.Postgres().Reconnect()
}

func (s *soak) killPostgres() {
	if err := s.pg.Kill(); err != nil {
		s.Fatal(err)
	}
	s.start(s.pg)
	s.w.Postgres().Reconnect()
}

func (s *soak) terminateWalsender() {
	s.w.Query("SELECT count(pg_terminate_backend(active_pid))::text FROM pg_replication_slots WHERE slot_name = $1 AND active", s.w.Prefix)
}

func (s *soak) someBroker() *servers.Broker {
	return s.cluster.Brokers[s.random.IntN(len(s.cluster.Brokers))]
}

func (s *soak) killBroker() {
	end := world.Outage(s.T, s.someBroker())
	s.l.More(s.random.IntN(500))
	end()
	awaitReplicas(s.T, s.w, s.cluster)
}

func (s *soak) restartBroker() {
	b := s.someBroker()
	if err := b.Stop(); err != nil {
		s.Fatal(err)
	}
	if err := b.Start(context.Background()); err != nil {
		s.Fatal(err)
	}
	awaitReplicas(s.T, s.w, s.cluster)
}

func (s *soak) blackHole() {
	s.network.BlackHole()
	<-time.After(time.Duration(s.random.IntN(6000)) * time.Millisecond)
	s.network.Heal()
}

func (s *soak) carryFor(c netfault.Carrier) {
	carryBy(s.network, c)
	s.l.More(s.random.IntN(100))
	carryBy(s.network, nil)
}
