package nats

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	bridgeKills = flag.Int("bridge-kills", 3, "how often TestKillsWithBusyKeys kills the bridge")
	serverKills = flag.Int("server-kills", 1, "how often TestKillsWithBusyKeys kills the leader of the stream")
)

// writeBusyKeys commits events whose payloads count from 0, until stop is called. Two keys have nine tenths of them.
func writeBusyKeys(s *site.Site) (stop func() (committed int)) {
	const burst = 200
	conn, stopping, committed := s.Connect(), make(chan struct{}), 0
	var writer sync.WaitGroup
	writer.Go(func() {
		for {
			select {
			case <-stopping:
				return
			case <-time.After(200 * time.Millisecond):
			}
			_, err := conn.Exec(s.T.Context(), `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
				SELECT 'type' || n % 3, CASE WHEN n % 10 = 0 THEN 'rare' || n % 1000 ELSE 'busy' || n % 2 END, 'placed', to_jsonb(n)
				FROM generate_series($1::int, $2) n`, committed, committed+burst-1)
			if err != nil {
				s.T.Error(err)
				return
			}
			committed += burst
		}
	})
	return sync.OnceValue(func() int {
		close(stopping)
		writer.Wait()
		return committed
	})
}

// leader returns the server that leads the test's stream.
func (w *world) leader() (leader *servers.NATSNode) {
	w.await("a leader", func(ctx context.Context) error {
		stream, err := w.js.Stream(ctx, w.name)
		if err != nil {
			return err
		}
		for _, leader = range w.Nodes {
			if leader.Name() == stream.CachedInfo().Cluster.Leader {
				return nil
			}
		}
		return errors.New("there is none")
	})
	return leader
}

// awaitBatch returns when the next batch has come as far as a message, or a second has passed without one.
func (w *world) awaitBatch(header string) {
	sub, err := w.js.Conn().SubscribeSync(w.name + ".>")
	must(w.t, err)
	for began := time.Now(); time.Since(began) < time.Second; {
		m, err := sub.NextMsg(time.Second)
		if err != nil || m.Header.Get(header) != "" {
			break
		}
	}
	must(w.t, sub.Unsubscribe())
}

func TestKillsWithBusyKeys(t *testing.T) {
	t.Parallel()
	w, s := own(t, servers.NATSOptions{Nodes: 3}), site.New(t)
	s.Configure(`databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, topic: '` + w.name + `.{aggregatetype}'}]}]
sink: {nats: {url: '` + w.URL() + `', atomic_batches: true, stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	stop, random, bridge := writeBusyKeys(s), rand.New(rand.NewPCG(1, 2)), s.Run()
	defer stop()
	killed := s.Query("SELECT pg_current_wal_lsn()")
	for _, kill := range random.Perm(*bridgeKills + *serverKills) {
		// Without this, a slow machine kills each bridge while it repeats the same events, until the stream has forgotten their ids.
		s.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $1::text::pg_lsn FROM pg_replication_slots WHERE slot_name = $2", killed, s.Name)
		<-time.After(time.Duration(random.IntN(1500)) * time.Millisecond) // anywhere between two checkpoints
		leader := w.leader()
		w.awaitBatch([]string{"Nats-Batch-Id", "Nats-Batch-Commit"}[kill%2])
		if kill < *serverKills {
			must(t, leader.Kill())
			must(t, leader.Start(t.Context()))
		} else {
			bridge.Kill()
			bridge = s.Run()
		}
		killed = s.Query("SELECT pg_current_wal_lsn()")
	}
	site.AwaitMore(bridge)
	committed := stop()
	s.CaughtUp()

	seen, newest := map[int]bool{}, map[string]int{}
	var duplicated, disordered, batched int
	for _, m := range w.stored() {
		n, err := strconv.Atoi(string(m.Data()))
		must(t, err)
		key := m.Headers().Get("walferry-key")
		switch {
		case seen[n]:
			duplicated++
		case n < newest[key]:
			disordered++
		case m.Headers().Get("Nats-Batch-Id") != "":
			batched++
		}
		seen[n], newest[key] = true, n
	}
	t.Logf("%d kills of the bridge, %d of a leader: %d events, %d in batches, %d lost, %d duplicated, %d out of order",
		*bridgeKills, *serverKills, committed, batched, committed-len(seen), duplicated, disordered)
	if len(seen) != committed || duplicated+disordered > 0 || batched < committed/10 {
		t.Error("want each event once and in order, and at least a tenth of them in batches")
	}
	if strings.Contains(s.Said(), "has lost events") {
		t.Error("a loss is reported")
	}
}
