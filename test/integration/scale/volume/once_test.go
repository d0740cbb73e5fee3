package volume

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/site"
)

// bytesRead runs a command, and returns the bytes of its read calls.
func (s shop) bytesRead(args []string, says ...string) (n int64) {
	s.T.Helper()
	p := s.Start(args...)
	for ; !p.Ended(); time.Sleep(5 * time.Millisecond) {
		n = max(n, memory.BytesRead(p.PID()))
	}
	p.Exit(0, says...)
	return n
}

func TestARepairReadsEachPayloadTwice(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.SetUp(site.Keys{Table: "order_column: walferry_order"})
	s.streaming(func() {})
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	s.fillBackwards()

	once := s.bytesRead([]string{"repair", "--dry-run"}, "20000 rows will be published")
	got := s.bytesRead([]string{"repair", "--yes"}, "20000 rows will be published", "published 20000 rows")
	if reads := float64(got) / float64(once); reads > 2.3 {
		t.Errorf("got %.1f times the bytes of a dry run, want about 2", reads)
	}
	s.expectBackwards()
}

// The rows of an empty topic are not joined with records. One record is enough for a join.
func TestABackfillFindsEvenOneRecord(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "jetstream": brokers.JetStream} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, broker)
			s.Exec(shopTable)
			s.fillBackwards()
			s.Use(site.Keys{Table: "order_column: walferry_order"})
			// The first event is the last row that the comparison reads.
			s.Start("init", "--backfill", "--where", "walferry_order = (SELECT min(walferry_order) FROM outbox)").Exit(0, "published 1 row")
			s.Do(0, "drop --yes")
			s.Do(0, "init --backfill --where true", "published 19999 rows")
			s.expectBackwards()
		})
	}
}

func TestARowThatWouldHaltFailsARepairThatComparesOnce(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.SetUp(site.Keys{Table: "order_column: walferry_order"})
	s.streaming(func() {})
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	s.fillBackwards()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, payload, walferry_order) VALUES ('no topic!', 'k', '1', now() + '1 day')")
	s.Do(65, "repair --yes", "breaks the outbox contract")
	if got := len(s.Broker.Messages()); got > 0 {
		t.Errorf("got %d events, want none", got)
	}
}
