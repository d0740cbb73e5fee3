package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/ops/doctor"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// createTopic creates a topic with these settings, as key=value.
func createTopic(t *testing.T, broker string, replicas int16, name string, settings ...string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(broker))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	values := map[string]*string{}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		values[key] = &value
	}
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, replicas, values, name); err != nil {
		t.Fatal(err)
	}
}

// fixedTopic gives a world's events one topic, and topics of its own for all else.
func (p *patient) fixedTopic() {
	p.cfg.Checkpoint.Topic = p.prefix + ".checkpoints"
	p.cfg.Kafka.DeadLetterTopic = p.prefix + ".dead"
	p.cfg.Databases[0].Outbox[0].Topic = p.prefix + ".events"
}

func TestDoctorFindsAndCuresKafka(t *testing.T) {
	broker := shared.broker
	if broker == nil {
		var err error
		if broker, err = servers.Kafka(t.Context(), servers.KafkaOptions{}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = broker.Close() })
	}
	p := &patient{world: bareWorld(t, newest(t), "", on(broker.Addr())), broker: broker}
	p.fixedTopic()
	p.cfg.Kafka.ClientID = p.prefix
	p.cfg.Kafka.Topics.ReplicationFactor = 3
	for _, name := range []string{"checkpoint topic", "event topic", "new event topic"} {
		if c := p.find(name); !strings.Contains(c.Found, "INVALID_REPLICATION_FACTOR") {
			t.Errorf("%s: %+v", name, c)
		}
	}
	p.cfg.Kafka.Topics.ReplicationFactor = 0
	createTopic(t, broker.Addr(), 1, p.prefix+".checkpoints", "cleanup.policy=delete")
	p.mustCure(0, ".checkpoints has cleanup.policy=delete")

	p.cfg.Kafka.Topics.Create = false
	createTopic(t, broker.Addr(), 1, p.prefix+".dead")
	createTopic(t, broker.Addr(), 1, p.prefix+".others", "max.message.bytes=1000", "retention.ms=60000") // matches the topic of messages
	createTopic(t, broker.Addr(), 1, p.prefix+".state", "cleanup.policy=compact")                        // it may have the only copy of old events
	createTopic(t, broker.Addr(), 1, p.prefix+".fine", "min.insync.replicas=2")                          // one replica is enough for it
	quota := kadm.AlterClientQuotaEntry{
		Entity: []kadm.ClientQuotaEntityComponent{{Type: "client-id", Name: &p.prefix}}, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
	}
	if _, err := adminOf(t, broker).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{quota}); err != nil {
		t.Fatal(err)
	}
	await(t, "the faults to be found", func() error {
		_, all := p.doctor(0)
		for _, text := range []string{
			p.prefix + `.events" does not exist`, ".dead has retention.ms=604800000", ".others has max.message.bytes=1000",
			".others has retention.ms=60000", "warning quota: producer_byte_rate is 1000",
			"--entity-name " + p.prefix + ".state --add-config cleanup.policy=delete,retention.ms=-1",
		} {
			if !strings.Contains(all, text) {
				return fmt.Errorf("%q is not in %s", text, all)
			}
		}
		return nil
	})
}

// find returns the problem with this name, an empty one if there is none.
func (p *patient) find(name string) (found doctor.Check) {
	p.t.Helper()
	problems, _ := p.doctor(0)
	for _, c := range problems {
		if c.Name == name {
			found = c
		}
	}
	return found
}
