//go:build faults

package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// loseDisk takes the disk away from a broker of a cluster with Kafka's defaults. Topics that walferry creates survive that. Of one with a
// single replica the events are gone, and walferry says which, also if it did not run.
func loseDisk(f *faultRun) {
	cluster, err := servers.KafkaCluster(f.Context(), 3, servers.KafkaOptions{Properties: map[string]string{"default.replication.factor": "1"}})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = cluster.Close() })
	w := world.New(f.T, world.Newest(f.T), func(c *config.Config) {
		world.On(cluster.Addrs()...)(c)
		c.Kafka.Topics.Partitions = 1
	})
	weak := w.Prefix + ".weak"
	if _, err := adminOf(f.T, cluster.Addrs()...).CreateTopic(f.Context(), 1, 1, nil, weak); err != nil {
		f.Fatal(err)
	}
	write := func(n int) {
		f.Helper()
		for range n {
			w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('weak', 'k', 'T', '1'), ('order', 'k', 'T', '1')")
		}
	}
	lose := func() {
		f.Helper()
		broker := leaderOf(f.T, cluster, weak)
		if err := errors.Join(broker.LoseDisk(f.Context()), broker.Start(context.Background())); err != nil {
			f.Fatal(err)
		}
		elect(f.T, cluster, weak)
	}
	says := func(r *world.Running, parts ...string) {
		f.Helper()
		world.Await(f.T, "the loss to be reported", func() error {
			for _, part := range append(parts, weak, "walferry repair") {
				if !strings.Contains(r.Bridge.Status().Lost, part) {
					return fmt.Errorf("status has %q, not %q", r.Bridge.Status().Lost, part)
				}
			}
			return nil
		})
	}

	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	write(3)
	w.AwaitCaughtUp()
	threeReplicas(f.T, cluster, w.Prefix+".order", w.Cfg.Checkpoint.Topic)
	lose()
	write(1) // has the offset of the first event
	says(r, "offsets 0 to ")
	w.Commands().Repairs(3)

	w.AwaitCaughtUp()
	r.Drain()
	lose()
	r = w.Run("")
	says(r, "offsets 0 to ")
	if log := r.Log.String(); strings.Count(log, "may lose events") != 1 || !strings.Contains(log, `"topics":["`+weak+`: one replica"]`) {
		f.Errorf("want one warning of %s alone:\n%s", weak, log)
	}
	w.Commands().Repairs(4)
	w.Commands().Agrees(8)

	all := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "min.insync.replicas", Value: new("3")}}
	if _, err := adminOf(f.T, cluster.Addrs()...).AlterTopicConfigs(f.Context(), all, w.Prefix+".order"); err != nil {
		f.Fatal(err)
	}
	follower := cluster.Brokers[leaderOf(f.T, cluster, w.Prefix+".order").ID()%3]
	end := world.Outage(f.T, follower)
	w.Insert("k", "1")
	r.MustSayWhy(w.Prefix + ".order/0: NOT_ENOUGH_REPLICAS")
	end()
	w.AwaitCaughtUp()
	r.Drain()
}

// loseOnlyReplica stops the broker that has the only replica of a partition: whatever waits for it names the partition and the broker. With
// exactly_once a transaction that hangs there is still ended as it was meant.
func loseOnlyReplica(f *faultRun) {
	cluster, err := servers.KafkaCluster(f.Context(), 3, servers.KafkaOptions{Properties: map[string]string{"transaction.partition.verification.enable": "false"}})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = cluster.Close() })
	w := world.New(f.T, world.Newest(f.T), world.On(cluster.Addrs()...))
	topic := w.Prefix + ".order"
	if _, err := adminOf(f.T, cluster.Addrs()...).CreateTopic(f.Context(), 1, 1, nil, topic); err != nil {
		f.Fatal(err)
	}
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.Insert("k", "1")
	w.AwaitCaughtUp()
	broker := leaderOf(f.T, cluster, topic)
	end := world.Outage(f.T, broker)
	w.Insert("k", "2")
	r.MustSayWhy(fmt.Sprintf("%s/0 has no leader: broker %d is down", topic, broker.ID()))
	end()
	w.AwaitCaughtUp()
	r.Drain()

	want := []string{"1", "2", "3"}
	if f.exactlyOnce() {
		hangs(f.T, w, topic, "hung")
		want = []string{"1", "2", "hung", "3"}
	}
	end = world.Outage(f.T, broker)
	w.Insert("k", "3")
	r = w.Run("")
	if f.exactlyOnce() {
		world.Await(f.T, "an error that names the partition", func() error {
			says := fmt.Sprintf("partition 0 of topic %q has no leader, and exactly_once cannot start without one: start broker %d", topic, broker.ID())
			if got := r.Bridge.Status().Reason; !strings.Contains(got, says) {
				return errors.New(got)
			}
			return nil
		})
	} else {
		r.MustSayWhy(topic + "/0 has no leader: `kafka-topics.sh --describe")
	}
	end()
	w.AwaitCaughtUp()
	var got []string
	for _, e := range w.Published("order") {
		got = append(got, e.Value)
	}
	if !slices.Equal(got, want) {
		f.Errorf("published are %q, want %q", got, want)
	}
}
