package polling

import (
	"flag"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	bridgeKills   = flag.Int("kills", 1, "how often TestKillsLoseNothing kills walferry, for each way")
	postgresKills = flag.Int("postgres-kills", 1, "how often it kills Postgres")
	everyWay      = flag.Bool("every-way", false, "run it with each way to keep progress, instead of two")
)

func TestStandbyTakesOver(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t))
	w.poll = "lease: 5m" // so only a release lets the standby in
	first := w.setUp(bySnapshot.keys).run()
	second := w.Run()
	second.AwaitState("standby")
	w.Exec(insert(1))
	w.expect("1")
	w.Do(0, "init")
	w.Do(1, "drop --yes", "stop `walferry run` first")
	first.Stop()
	w.Exec(insert(2))
	w.expect("1 2")
	if got := w.Broker.Messages()[1].Headers; len(got) != 1 || got["id"] == "" {
		t.Errorf("got the headers %v, want only id", got)
	}
}

func TestFrozenInstanceBlocksAndSkipsNothing(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toKafka(site.New(t))
		frozen := w.setUp(way.keys).run()
		successor := w.Run()
		successor.AwaitState("standby")
		load := w.Load(site.InsertOutbox, 200)
		w.awaitCount(50)
		frozen.Signal(syscall.SIGSTOP)
		successor.AwaitState("streaming")
		w.awaitCount(len(w.Broker.Messages()) + 100)
		frozen.Signal(syscall.SIGCONT)
		frozen.AwaitState("standby")
		successor.Kill()
		frozen.AwaitState("streaming")
		load.Prove(w.Payloads)
	})
}

func TestKillsLoseNothing(t *testing.T) {
	chosen := []way{bySnapshot, byStatus}
	if *everyWay {
		chosen = ways
	}
	each(t, chosen, func(t *testing.T, way way) {
		pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
		w := toKafka(site.On(t, pg))
		w.poll = "interval: 20ms, lease: 1s, batch: 50"
		p := w.setUp(way.keys).Run()
		load := w.Load(site.InsertOutbox, 100)
		for _, i := range rand.Perm(*bridgeKills + *postgresKills) {
			w.awaitCount(len(w.Broker.Messages()) + 1)
			<-time.After(rand.N(300 * time.Millisecond)) // only chooses the moment
			if i < *bridgeKills {
				p.Kill()
				p = w.Run()
			} else {
				w.Check(pg.Kill())
				w.Check(pg.Start(t.Context()))
			}
			p.AwaitState("streaming")
		}
		load.Prove(w.Payloads)
	})
}
