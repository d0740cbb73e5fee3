package connection

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

func testReconcileWithACLs(t *testing.T, broker *servers.Broker) {
	w := world.New(t, world.Newest(t), func(c *config.Config) {
		c.Kafka.Brokers = []string{broker.Addr()}
		c.Kafka.DeadLetterTopic, c.Checkpoint.Topic = "dead-letters-of-reconcile", "checkpoints-of-reconcile" // of which nobody has granted anything
	})
	topic := w.Kafka().CreateTopic("order", 1, nil)
	w.Kafka().DeadLetterTopic()
	for _, key := range []string{"1", "2"} {
		w.Insert(key, "{}")
	}
	p := w.Kafka().Publisher()
	p.Append(p.Record(topic, "of something else", "1", "")) // of an empty topic nothing is read
	p.Flush()
	w.Postgres().ConfirmAll()
	own := w.Cfg.Kafka
	w.Cfg.Kafka = limited(t, broker)
	w.Cfg.Kafka.DeadLetterTopic = own.DeadLetterTopic
	admin := world.AdminOf(t, broker)
	refused := func(topic string) {
		t.Helper()
		_, err := reconcile.Run(t.Context(), reconcile.Options{DB: w.Open(), Memory: 1 << 20, Timeout: world.Patience})
		want := "READ and DESCRIBE_CONFIGS on all topics of events"
		if topic == own.DeadLetterTopic {
			want = "grant the client READ on topic " + topic
		}
		if err == nil || !strings.Contains(err.Error(), topic) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want one of topic %s", err, topic)
		}
	}
	refused(w.Cfg.Checkpoint.Topic)
	grantLimited(t, admin, kadm.NewACLs().Topics(w.Cfg.Checkpoint.Topic).Operations(kadm.OpRead))
	refused(w.Cfg.Kafka.DeadLetterTopic)
	grantLimited(t, admin, kadm.NewACLs().Topics(w.Cfg.Kafka.DeadLetterTopic).Operations(kadm.OpRead))
	refused(topic)
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpDescribe))
	refused(topic)
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpRead))
	if r := w.Commands().Reconciled(); r.Total.Unknown != 2 || !strings.Contains(strings.Join(r.Hints, " "), "grant the client DESCRIBE_CONFIGS") {
		t.Errorf("without DESCRIBE_CONFIGS: %+v", r)
	}
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpDescribeConfigs))
	if r := w.Commands().Reconciled(); r.Total.Missing != 2 {
		t.Errorf("with all that it needs: %+v", r)
	}
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpWrite))
	w.Commands().Repairs(2)
}
