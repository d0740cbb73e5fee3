package setup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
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
	p.Cfg.Checkpoint.Topic = p.Prefix + ".checkpoints"
	p.Cfg.Kafka.DeadLetterTopic = p.Prefix + ".dead"
	p.Cfg.Databases[0].Outbox[0].Topic = p.Prefix + ".events"
}

func TestDoctorFindsAndCuresKafka(t *testing.T) {
	broker, err := site.SharedBroker()
	if err != nil {
		t.Fatal(err)
	}
	p := &patient{World: world.Bare(t, world.Newest(t), "", world.On(broker.Addr())), broker: broker}
	p.fixedTopic()
	p.Cfg.Kafka.ClientID = p.Prefix
	p.Cfg.Kafka.Topics.ReplicationFactor = 3
	for _, name := range []string{"checkpoint topic", "event topic", "new event topic"} {
		if c := p.find(name); !strings.Contains(c.Found, "INVALID_REPLICATION_FACTOR") {
			t.Errorf("%s: %+v", name, c)
		}
	}
	p.Cfg.Kafka.Topics.ReplicationFactor = 0
	createTopic(t, broker.Addr(), 1, p.Prefix+".checkpoints", "cleanup.policy=delete")
	p.mustCure(0, ".checkpoints has cleanup.policy=delete")

	p.Cfg.Kafka.Topics.Create = false
	createTopic(t, broker.Addr(), 1, p.Prefix+".dead")
	createTopic(t, broker.Addr(), 1, p.Prefix+".others", "max.message.bytes=1000", "retention.ms=60000") // matches the topic of messages
	createTopic(t, broker.Addr(), 1, p.Prefix+".state", "cleanup.policy=compact")                        // it may have the only copy of old events
	createTopic(t, broker.Addr(), 1, p.Prefix+".fine", "min.insync.replicas=2")                          // one replica is enough for it
	quota := kadm.AlterClientQuotaEntry{
		Entity: []kadm.ClientQuotaEntityComponent{{Type: "client-id", Name: &p.Prefix}}, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
	}
	if _, err := world.AdminOf(t, broker).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{quota}); err != nil {
		t.Fatal(err)
	}
	world.Await(t, "the faults to be found", func() error {
		_, all := p.Commands().Doctor(0)
		for _, text := range []string{
			p.Prefix + `.events" does not exist`, ".dead has retention.ms=604800000", ".others has max.message.bytes=1000",
			".others has retention.ms=60000", "warning quota: producer_byte_rate is 1000",
			"--entity-name " + p.Prefix + ".state --add-config cleanup.policy=delete,retention.ms=-1",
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
	p.T.Helper()
	problems, _ := p.Commands().Doctor(0)
	for _, c := range problems {
		if c.Name == name {
			found = c
		}
	}
	return found
}
