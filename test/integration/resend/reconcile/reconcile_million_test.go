//go:build faults

package reconcile

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

const (
	reconcileMemory = "64MiB"
	// reconcileRSS is what `walferry reconcile` may take with that.
	reconcileRSS = 160 << 20
)

// reconcileWithBinary runs the binary and returns what it has found, its time and its peak of memory checked.
func reconcileWithBinary(w *world.World, code int) (reconcile.Counts, []world.Reported) {
	w.T.Helper()
	path := filepath.Join(w.T.TempDir(), "report")
	began := time.Now()
	c := world.Walferry(w.T, "reconcile", "--config", w.ConfigFile(""), "--json", "--report", path, "--memory", reconcileMemory, "--dir", w.T.TempDir())
	peak := c.PeakRSS()
	stdout, _ := c.Exit(code)
	w.T.Logf("reconciled in %s, peak RSS %d MiB", time.Since(began).Round(time.Millisecond), peak>>20)
	if peak == 0 || peak > reconcileRSS {
		w.T.Errorf("peak RSS is %d bytes, want at most %d", peak, reconcileRSS)
	}
	var results []reconcile.Result
	if err := json.Unmarshal([]byte(stdout), &results); err != nil || len(results) != 1 {
		w.T.Fatalf("%v: %s", err, stdout)
	}
	file, err := os.Open(path)
	if err != nil {
		w.T.Fatal(err)
	}
	defer file.Close()
	return results[0].Total, world.ParseReport(w.T, file)
}

func TestReconcileFindsAThousandDefectsAmongAMillion(t *testing.T) {
	const rows, keys, each = 1_000_000, 1000, 250
	w := world.New(t, world.Newest(t), nil)
	topic := w.Kafka().CreateTopic("order", 3, nil)
	fillOutbox(w, rows, keys)
	want := plantDefects(w, topic, rows, keys, each, world.NewSeed(t))
	w.Postgres().ConfirmAll()
	c, report := reconcileWithBinary(w, 68)
	missed(t, found(report), want)
	if c.Rows != rows || c.Records != rows || c.Missing != each || c.Duplicated != each || c.Different != each || c.OutOfOrder != each ||
		c.Unknown+c.OrderUnknown+c.Pruned+c.Foreign+c.Replayed+c.Repaired+c.Unpublishable != 0 {
		t.Errorf("%+v", c)
	}
}

func TestReconcileFindsNothingInAHealthyMillion(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			const rows = 1_000_000
			w := world.New(t, world.Newest(t), nil)
			w.Cfg.Delivery = delivery
			w.Kafka().CreateTopic("order", 3, nil)
			fillOutbox(w, rows, 1000)
			w.DrainWithBinary(rows)
			world.Walferry(t, "run", "--config", w.ConfigFile("")) // what is confirmed has to follow the WAL
			c, report := reconcileWithBinary(w, 0)
			if len(report) != 0 || c != (reconcile.Counts{Rows: rows, Records: rows}) {
				t.Errorf("%+v, %d lines", c, len(report))
			}
		})
	}
}

// Segments expire while a bridge publishes, and while they are read.
func TestReconcileWhileRecordsExpire(t *testing.T) {
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{Properties: map[string]string{"log.retention.check.interval.ms": "200", "log.segment.delete.delay.ms": "100"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	w := world.New(t, world.Newest(t), world.On(broker.Addr()))
	topic := w.Kafka().CreateTopic("order", 3, map[string]*string{"retention.ms": new("3000"), "segment.ms": new("500"), "file.delete.delay.ms": new("100")})
	w.Exec("ALTER TABLE outbox ALTER id TYPE text, ADD COLUMN n serial")
	r := w.Run("")
	unknown := int64(0)
	for began := time.Now(); time.Since(began) < 30*time.Second; {
		w.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) SELECT gen_random_uuid(), 'order', 'k' || n % 10, 'T', to_jsonb(repeat(md5(n::text), 20)) FROM generate_series(1, 200) n`)
		found := w.Commands().Reconciled()
		if !found.Agree || found.Total.Missing+found.Total.Different+found.Total.OutOfOrder+found.Total.Duplicated != 0 {
			t.Fatalf("%+v", found)
		}
		unknown = max(unknown, found.Total.Unknown)
	}
	starts, err := w.Kafka().Admin().ListStartOffsets(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	starts.Each(func(o kadm.ListedOffset) {
		if o.Offset == 0 {
			t.Errorf("nothing of partition %d has expired", o.Partition)
		}
	})
	if unknown == 0 {
		t.Error("nothing was unknown")
	}
	r.Drain()
}

func TestReconcileOfAHealthyPairUnderLoad(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(c *config.Config) { c.Delivery = delivery })
			load := w.StartLoad(world.NewSeed(t))
			r := w.Run("")
			for range 3 {
				load.More(200)
				found := w.Commands().Agrees(200)
				if found.Total.Pruned == 0 { // the messages
					t.Errorf("%+v", found.Total)
				}
			}
			load.Stop()
			w.Commands().Agrees(600)
			r.Drain()
		})
	}
}
