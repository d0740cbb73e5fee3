package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// An event keeps its time unless Kafka would delete or reject its record. Commands that search by time still find it.
func TestOldEventTimes(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		configs map[string]*string
		age     time.Duration
	}{
		"compact":        {map[string]*string{"cleanup.policy": new("compact")}, 100 * day},
		"compact,delete": {map[string]*string{"cleanup.policy": new("compact,delete")}, 7 * day / 2},
		"compact with a limit of 20 days": {
			map[string]*string{"cleanup.policy": new("compact"), "message.timestamp.before.max.ms": new("1728000000")}, 10 * day,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Kafka(s)}
			admin, err := kadm.NewOptClient(kgo.SeedBrokers(site.Kafka(t)...))
			s.Check(err)
			defer admin.Close()
			_, err = admin.CreateTopic(t.Context(), 1, 1, c.configs, d.Topic())
			s.Check(err)
			d.SetUp(site.Keys{Table: "columns: {timestamp: happened}"})
			d.Exec("ALTER TABLE outbox ALTER happened SET DEFAULT now() - interval '2400 hours'")
			d.Write("a1", "b1", "a2")
			bridge := d.Run()
			d.CaughtUp()
			brokers.ReadKafka(t, site.Kafka(t), brokers.Topic(d.Topic()), func(r *kgo.Record) {
				if got := time.Since(r.Timestamp).Round(time.Hour); got != c.age {
					t.Errorf("record %s: got the age %s, want %s", r.Value, got, c.age)
				}
			})
			d.Do(0, "find "+d.IDOf("b1"), "offset 1")
			d.Do(0, "reconcile --since 1h")
			bridge.Stop()

			d.Write("a3")
			d.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", d.Name)
			d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
			d.Do(0, "repair --yes")
			d.Expect("a1 b1 a2 a3")
		})
	}
}
