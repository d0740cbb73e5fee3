package outage

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestAQuotaOfTheBrokersIsTold(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), func(c *config.Config) { c.Kafka.ClientID = "throttled" })
	r := w.Run("")
	r.AwaitState(monitor.Streaming) // a session that starts writes a checkpoint, and would wait
	quota := kadm.AlterClientQuotaEntry{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("throttled")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1}},
	}
	if _, err := w.Kafka().Admin().AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{quota}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		quota.Ops[0].Remove = true
		_, _ = w.Kafka().Admin().AlterClientQuotas(context.Background(), []kadm.AlterClientQuotaEntry{quota}) // or a second run starts with it
	})
	world.Await(t, "an event that waits", func() error { // the broker answers the first request at once, and delays the next one
		w.Order("k", "1")
		if r.Bridge.Status().Unanswered == "" {
			return errors.New("Kafka acknowledges")
		}
		return nil
	})
	r.MustSayWhy("quotas of kafka.client_id and of its user")
}
