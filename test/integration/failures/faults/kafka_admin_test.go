//go:build faults

package faults

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// adminOf returns an admin client of some brokers.
func adminOf(t *testing.T, brokers ...string) *kadm.Client {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return kadm.NewClient(client)
}

// leaderOf returns the broker that leads the first partition of a topic.
func leaderOf(t *testing.T, cluster *servers.Cluster, topic string) *servers.Broker {
	t.Helper()
	topics, err := adminOf(t, cluster.Addrs()...).ListTopics(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range cluster.Brokers {
		if int32(b.ID()) == topics[topic].Partitions[0].Leader {
			return b
		}
	}
	t.Fatalf("nobody leads %s", topic)
	return nil
}

// awaitReplicas waits until all replicas of the world's topics are in sync.
func awaitReplicas(t *testing.T, w *world.World, cluster *servers.Cluster) {
	t.Helper()
	admin := adminOf(t, cluster.Addrs()...)
	world.Await(t, "all replicas to be in sync", func() error {
		topics, err := admin.ListTopics(t.Context(), w.Prefix+"."+world.LedgerTypes[0], w.Prefix+"."+world.LedgerTypes[1], w.Prefix+"."+world.LedgerTypes[2])
		for _, topic := range topics {
			for _, p := range topic.Partitions {
				if len(p.ISR) < 3 {
					err = fmt.Errorf("%d replicas of %s/%d are in sync", len(p.ISR), topic.Topic, p.Partition)
				}
			}
		}
		return err
	})
}

// elect makes the replica without data a leader, as a person has to if the controller does not.
func elect(t *testing.T, cluster *servers.Cluster, topic string) {
	t.Helper()
	admin := adminOf(t, cluster.Addrs()...)
	world.Await(t, "a leader of "+topic, func() error {
		topics, err := admin.ListTopics(t.Context(), topic)
		if err == nil && topics[topic].Partitions[0].Leader < 0 {
			var set kadm.TopicsSet
			set.Add(topic, 0)
			_, err = admin.ElectLeaders(t.Context(), kadm.ElectLiveReplica, set)
			err = cmp.Or(err, errors.New("it has none yet"))
		}
		return err
	})
}

// threeReplicas fails unless each partition of the topics has three.
func threeReplicas(t *testing.T, cluster *servers.Cluster, topics ...string) {
	t.Helper()
	found, err := adminOf(t, cluster.Addrs()...).ListTopics(t.Context(), topics...)
	if err != nil {
		t.Fatal(err)
	}
	for _, topic := range topics {
		if n := found[topic].Partitions.NumReplicas(); n != 3 {
			t.Errorf("%s has %d replicas, want 3", topic, n)
		}
	}
}

// grant creates ACLs and waits until the broker, which decides, knows of them.
func grant(t *testing.T, admin *kadm.Client, acls *kadm.ACLBuilder) {
	t.Helper()
	created, err := admin.CreateACLs(t.Context(), acls)
	for _, r := range created {
		err = errors.Join(err, r.Err)
	}
	if err != nil {
		t.Fatal(err)
	}
	world.Await(t, "the grants", func() error {
		found, err := admin.DescribeACLs(t.Context(), acls)
		for _, r := range found {
			if len(r.Described) == 0 {
				err = errors.Join(err, errors.New("not granted yet"))
			}
		}
		return err
	})
}

// uncommitted reports whether there are records in the world's topics that a reader of committed ones has to wait behind.
func uncommitted(t *testing.T, admin *kadm.Client, w *world.World) (waits bool) {
	t.Helper()
	var topics []string
	for _, kind := range world.LedgerTypes {
		topics = append(topics, w.Prefix+"."+kind)
	}
	ends, err := admin.ListEndOffsets(t.Context(), topics...)
	stable, stableErr := admin.ListCommittedOffsets(t.Context(), topics...)
	if err := errors.Join(err, stableErr); err != nil {
		t.Fatal(err)
	}
	stable.Each(func(o kadm.ListedOffset) {
		end, _ := ends.Lookup(o.Topic, o.Partition)
		waits = waits || o.Offset < end.Offset
	})
	return waits
}

// hangs appends an event to the world's last transaction, as if the brokers had forgotten its marker.
func hangs(t *testing.T, w *world.World, topic, value string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	id := w.Query("SELECT 'walferry/' || system_identifier || '/shop/' || $1::text FROM pg_control_system()", w.Cfg.Databases[0].Slot)
	(&world.HangingRig{T: t, Client: client, Cfg: checkpointtopic.Config{TransactionalID: id}}).Hangs(topic, 0, "k", value)
}
