//go:build faults

package faults

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// What a process of 20 databases may take until it is ready, and while all of them drain a backlog.
const idleRSS, fleetRSS = 75_000_000, 100_000_000

// What one process takes for 20 databases: idle, and while all of them drain.
func TestTwentyDatabasesInOneProcess(t *testing.T) {
	const databases, rows = 20, 10_000
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{
		"max_replication_slots": "40", "max_wal_senders": "40", "max_connections": "200",
	}})
	var names []string
	for i := range databases {
		names = append(names, fmt.Sprint("db", i))
	}
	f := newFleet(t, pg.DSN("postgres"), names, func(c *config.Config) { c.Checkpoint.Topic = "twenty.checkpoints" })
	writeOldCheckpoints(f[0], databases)
	for i, delivery := range []string{"at_least_once", "exactly_once"} {
		f[0].Cfg.Delivery = delivery
		addr := world.FreeAddr(t)
		c := f.daemon(addr)
		world.AwaitAnswer(t, "http://"+addr+"/readyz", 200)
		idle := memory.HighWater(c.Cmd.Process.Pid)
		c.Terminate()

		for _, w := range f { // half of it in transactions of one row, of which more has to be remembered
			w.Exec(fmt.Sprintf("DO $$ BEGIN FOR i IN 1..%d LOOP %s(i, i) n; COMMIT; END LOOP; END $$", rows/2, insertPadded))
			w.Exec(fmt.Sprintf("%s(1, %d) n", insertPadded, rows/2))
		}
		began := time.Now()
		c = f.daemon(addr)
		for _, w := range f {
			w.AwaitCaughtUp()
		}
		took, peak := time.Since(began), memory.HighWater(c.Cmd.Process.Pid)
		c.Terminate()
		t.Logf("%s: peak RSS %.1f MB idle, %.1f MB while %d databases drained %d events each, in %s",
			delivery, float64(idle)/1e6, float64(peak)/1e6, databases, rows, took.Round(time.Millisecond))
		if idle == 0 || idle > idleRSS || peak > fleetRSS {
			t.Errorf("%s: peak RSS %d bytes, idle %d, want at most %d and %d", delivery, peak, idle, fleetRSS, idleRSS)
		}
		for _, w := range f {
			if got, want := w.Kafka().Delivered("order"), int64((i+1)*rows); got < want {
				t.Errorf("%s: %d events of %s are delivered, want %d", delivery, got, w.Cfg.Databases[0].Name, want)
			}
		}
	}
}

// writeOldCheckpoints fills the checkpoint topic as the bridges of so many databases do in time. Each session reads all of it.
func writeOldCheckpoints(w *world.World, databases int) {
	w.T.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.DefaultProduceTopic(w.Cfg.Checkpoint.Topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(4<<10))
	if err != nil {
		w.T.Fatal(err)
	}
	defer client.Close()
	records := make([]*kgo.Record, databases*2000)
	for i := range records {
		records[i] = kgo.KeyStringRecord(fmt.Sprint("other/walferry/t/", i), strings.Repeat("x", 100))
	}
	if err := client.ProduceSync(w.T.Context(), records...).FirstErr(); err != nil {
		w.T.Fatal(err)
	}
}

// insertPadded inserts events of some 250 bytes, up to the arguments of generate_series.
const insertPadded = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
	SELECT 'order', n % 100, 'T', jsonb_build_object('n', n, 'pad', repeat(md5(n::text), 5)) FROM generate_series`
