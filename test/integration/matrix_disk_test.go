//go:build faults

package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint/kafkastore"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// loseDisk takes the disk away from a broker of a cluster with Kafka's defaults. Topics that walferry creates survive that. Of one with a
// single replica the events are gone, and walferry says which, also if it did not run.
func loseDisk(f *faultRun) {
	cluster, err := servers.KafkaCluster(f.Context(), 3, servers.KafkaOptions{Properties: map[string]string{"default.replication.factor": "1"}})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = cluster.Close() })
	w := newWorld(f.T, newest(f.T), func(c *config.Config) {
		on(cluster.Addrs()...)(c)
		c.Kafka.Topics.Partitions = 1
	})
	weak := w.prefix + ".weak"
	if _, err := f.adminOf(cluster.Addrs()...).CreateTopic(f.Context(), 1, 1, nil, weak); err != nil {
		f.Fatal(err)
	}
	write := func(n int) {
		f.Helper()
		for range n {
			w.exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('weak', 'k', 'T', '1'), ('order', 'k', 'T', '1')")
		}
	}
	lose := func() {
		f.Helper()
		broker := f.leader(cluster, weak)
		if err := errors.Join(broker.LoseDisk(f.Context()), broker.Start(context.Background())); err != nil {
			f.Fatal(err)
		}
		f.elect(cluster, weak)
	}
	says := func(r *running, parts ...string) {
		f.Helper()
		await(f.T, "the loss to be reported", func() error {
			for _, part := range append(parts, weak, "reconcile --repair") {
				if !strings.Contains(r.bridge.Status().Lost, part) {
					return fmt.Errorf("status has %q, not %q", r.bridge.Status().Lost, part)
				}
			}
			return nil
		})
	}

	r := w.run("")
	r.awaitState(bridge.Streaming)
	write(3)
	w.awaitCaughtUp()
	f.threeReplicas(cluster, w.prefix+".order", w.cfg.Checkpoint.Topic)
	lose()
	write(1) // has the offset of the first event
	says(r, "offsets 0 to ")
	w.repairs(3)

	w.awaitCaughtUp()
	r.drain()
	lose()
	r = w.run("")
	says(r, "offsets 0 to ")
	if log := r.log.String(); strings.Count(log, "may lose events") != 1 || !strings.Contains(log, `"topics":["`+weak+`: one replica"]`) {
		f.Errorf("want one warning of %s alone:\n%s", weak, log)
	}
	w.repairs(4)
	w.agrees(8)

	all := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "min.insync.replicas", Value: new("3")}}
	if _, err := f.adminOf(cluster.Addrs()...).AlterTopicConfigs(f.Context(), all, w.prefix+".order"); err != nil {
		f.Fatal(err)
	}
	follower := cluster.Brokers[f.leader(cluster, w.prefix+".order").ID()%3]
	end := outage(f.T, follower)
	w.insert("k", "1")
	r.mustSayWhy(w.prefix + ".order/0: NOT_ENOUGH_REPLICAS")
	end()
	w.awaitCaughtUp()
	r.drain()
}

// loseOnlyReplica stops the broker that has the only replica of a partition: whatever waits for it names the partition and the broker. With
// exactly_once a transaction that hangs there is still ended as it was meant.
func loseOnlyReplica(f *faultRun) {
	cluster, err := servers.KafkaCluster(f.Context(), 3, servers.KafkaOptions{Properties: map[string]string{"transaction.partition.verification.enable": "false"}})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = cluster.Close() })
	w := newWorld(f.T, newest(f.T), on(cluster.Addrs()...))
	topic := w.prefix + ".order"
	if _, err := f.adminOf(cluster.Addrs()...).CreateTopic(f.Context(), 1, 1, nil, topic); err != nil {
		f.Fatal(err)
	}
	r := w.run("")
	r.awaitState(bridge.Streaming)
	w.insert("k", "1")
	w.awaitCaughtUp()
	broker := f.leader(cluster, topic)
	end := outage(f.T, broker)
	w.insert("k", "2")
	r.mustSayWhy(fmt.Sprintf("%s/0 has no leader: broker %d is down", topic, broker.ID()))
	end()
	w.awaitCaughtUp()
	r.drain()

	want := []string{"1", "2", "3"}
	if f.exactlyOnce() {
		f.hangs(w, topic, "hung")
		want = []string{"1", "2", "hung", "3"}
	}
	end = outage(f.T, broker)
	w.insert("k", "3")
	r = w.run("")
	if f.exactlyOnce() {
		await(f.T, "an error that names the partition", func() error {
			says := fmt.Sprintf("partition 0 of topic %q has no leader, and exactly_once cannot start without one: start broker %d", topic, broker.ID())
			if got := r.bridge.Status().Reason; !strings.Contains(got, says) {
				return errors.New(got)
			}
			return nil
		})
	} else {
		r.mustSayWhy(topic + "/0 has no leader: `kafka-topics.sh --describe")
	}
	end()
	w.awaitCaughtUp()
	var got []string
	for _, e := range w.published("order") {
		got = append(got, e.value)
	}
	if !slices.Equal(got, want) {
		f.Errorf("published are %q, want %q", got, want)
	}
}

// hangs appends an event to the world's last transaction, as if the brokers had forgotten its marker.
func (f *faultRun) hangs(w *world, topic, value string) {
	f.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(w.cfg.Kafka.Brokers...))
	if err != nil {
		f.Fatal(err)
	}
	defer client.Close()
	id := w.query("SELECT 'walferry/' || system_identifier || '/shop/' || $1::text FROM pg_control_system()", w.cfg.Databases[0].Slot)
	(&hangingRig{T: f.T, client: client, cfg: kafkastore.Config{TransactionalID: id}}).hangs(topic, 0, "k", value)
}

// elect makes the replica without data a leader, as a person has to if the controller does not.
func (f *faultRun) elect(cluster *servers.Cluster, topic string) {
	f.Helper()
	admin := f.adminOf(cluster.Addrs()...)
	await(f.T, "a leader of "+topic, func() error {
		topics, err := admin.ListTopics(f.Context(), topic)
		if err == nil && topics[topic].Partitions[0].Leader < 0 {
			var set kadm.TopicsSet
			set.Add(topic, 0)
			_, err = admin.ElectLeaders(f.Context(), kadm.ElectLiveReplica, set)
			err = cmp.Or(err, errors.New("it has none yet"))
		}
		return err
	})
}

// threeReplicas fails unless each partition of the topics has three.
func (f *faultRun) threeReplicas(cluster *servers.Cluster, topics ...string) {
	f.Helper()
	found, err := f.adminOf(cluster.Addrs()...).ListTopics(f.Context(), topics...)
	if err != nil {
		f.Fatal(err)
	}
	for _, topic := range topics {
		if n := found[topic].Partitions.NumReplicas(); n != 3 {
			f.Errorf("%s has %d replicas, want 3", topic, n)
		}
	}
}
