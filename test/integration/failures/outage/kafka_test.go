package outage

import (
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestBrokerIsKilledUnderLoad(t *testing.T) {
	broker := world.BreakableKafka(t)
	w := world.New(t, world.Newest(t), world.On(broker.Addr()))
	l := w.StartLoad(world.NewSeed(t))
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.AwaitCaughtUp()
	end := world.Outage(t, broker)
	awaitStall(r)
	before := r.Bridge.Status()
	l.More(50)
	if s := r.Bridge.Status(); s.Inflight == 0 || s.ConfirmedLSN != before.ConfirmedLSN || !s.LastProgress.Equal(before.LastProgress) {
		t.Errorf("without Kafka: %d in flight, confirmed %s at %s; before: %d, %s at %s",
			s.Inflight, s.ConfirmedLSN, s.LastProgress, before.Inflight, before.ConfirmedLSN, before.LastProgress)
	}
	end()
	back := time.Now()
	w.AwaitCaughtUp()
	t.Logf("caught up %s after the broker was back", time.Since(back).Round(time.Millisecond))
	duplicates := l.Audit()
	// The producer is idempotent: only a new session, which is a new producer, sends again.
	if s := r.Bridge.Status(); duplicates != 0 && s.Sessions == 1 {
		t.Errorf("%d duplicates within one session", duplicates)
	}
}

// TestKafkaIsDownForLong keeps Kafka away for longer than wal_sender_timeout, with far
// more events waiting than fit into the window.
func TestKafkaIsDownForLong(t *testing.T) {
	const senderTimeout = 3 * time.Second
	const maxPeak = 18 << 20 // bytes
	broker := world.BreakableKafka(t)
	w := world.New(t, world.Newest(t), func(cfg *config.Config) {
		cfg.Databases[0].DSN += config.Secret(fmt.Sprintf("&options=-c%%20wal_sender_timeout%%3D%d", senderTimeout.Milliseconds()))
		cfg.Kafka.Brokers = []string{broker.Addr()}
		cfg.Kafka.MaxRecord, cfg.Kafka.MaxBuffered = 64<<10, 1<<20
	})
	c := w.Daemon("")
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('bulk', 'k', 'T', '{"n": 0, "pad": ""}')`)
	w.AwaitCaughtUp() // the topic is known now: to look it up, a session waits for Kafka for 15 s only
	end, pid := world.Outage(t, broker), w.Postgres().Walsender()
	bulk(w)
	world.Await(t, "the walsender to hear from us long after its timeout", func() error {
		heard := w.Query(`SELECT (reply_time - backend_start > $2::text::interval)::text || ' ' || pid
			FROM pg_stat_replication WHERE pid = $1::int UNION ALL SELECT 'gone' LIMIT 1`, pid, fmt.Sprint(2*senderTimeout))
		if heard != "true "+pid {
			return fmt.Errorf("walsender %s: %s", pid, heard)
		}
		return nil
	})
	end()
	w.AwaitCaughtUp()
	peak := memory.DataHighWater(c.Cmd.Process.Pid)
	t.Logf("peak memory %d MiB", peak>>20)
	if peak > maxPeak {
		t.Errorf("peak memory %d bytes, want at most %d", peak, maxPeak)
	}
	if w.Postgres().Walsender() != pid || len(c.LogLines("streaming")) != 1 {
		t.Errorf("walsender %s instead of %s, %d sessions: the stream did not survive", w.Postgres().Walsender(), pid, len(c.LogLines("streaming")))
	}
	if n := checkBulk(w); n != 0 {
		t.Errorf("%d duplicates", n)
	}
}
