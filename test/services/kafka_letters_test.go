package services

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	onkafka "github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
)

const keptForever = "cleanup.policy=delete max.message.bytes=67108864 retention.bytes=-1 retention.ms=-1"

// ownSettings returns what is set on a topic itself.
func (s *stream) ownSettings(topic string) string {
	s.t.Helper()
	described, err := s.admin.DescribeTopicConfigs(s.t.Context(), topic)
	must(s.t, err)
	var own []string
	for _, c := range described[0].Configs {
		if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
			own = append(own, c.Key+"="+c.MaybeValue())
		}
	}
	slices.Sort(own)
	return strings.Join(own, " ")
}

func (s *stream) awaitSettings(topic, want string) {
	s.t.Helper()
	eventually(s.t, topic+" has "+want, func() bool { return s.ownSettings(topic) == want })
}

// createKnown creates a topic, and waits until the broker knows it.
func (s *stream) createKnown(topic string, configs map[string]*string) {
	s.t.Helper()
	s.create(topic, 1, configs)
	eventually(s.t, "the broker has "+topic, func() bool {
		described, err := s.admin.DescribeTopicConfigs(s.t.Context(), topic)
		return err == nil && described[0].Err == nil
	})
}

// refuseBad starts a consumer that gives up the records with the key "bad".
func (s *stream) refuseBad(deadLetters string, opts ...kgo.Opt) *member {
	s.t.Helper()
	cfg := consume.Config{DeadLetters: deadLetters, CommitInterval: 10 * time.Millisecond, MaxBackoff: 100 * time.Millisecond}
	return s.start(cfg, func(_ context.Context, r *kgo.Record) error {
		if string(r.Key) == "bad" {
			return subscribe.Permanent(errors.New("a bug"))
		}
		s.note(r, 1)
		return nil
	}, append(opts, kgo.MetadataMinAge(100*time.Millisecond))...)
}

// givesUp requires that the stream's first record becomes a dead letter, and that their topic then has these settings.
func (s *stream) givesUp(deadLetters, settings string, opts ...kgo.Opt) {
	s.t.Helper()
	s.send("bad", "1", nil)
	m := s.refuseBad(deadLetters, opts...)
	s.awaitCommit(s.name, 1)
	m.stop(s.t)
	s.awaitSettings(deadLetters, settings)
}

// awaitBlocked returns the error of the record that keeps its place, when it has a text.
func (m *member) awaitBlocked(t testing.TB, text string) (reason string) {
	t.Helper()
	eventually(t, "a record keeps its place with "+text, func() bool {
		for _, status := range m.Status() {
			if status.Blocking != nil {
				reason = status.Blocking.Error
			}
		}
		return strings.Contains(reason, text)
	})
	return reason
}

// followsAdvice requires that a record keeps its place while others are handled, until the command in its error is run.
// The operator edits the command with the pairs in replace.
func (u *tenant) followsAdvice(deadLetters, cause string, replace ...string) {
	u.t.Helper()
	u.send("bad", "1", nil)
	u.send("good", "2", nil)
	u.createKnown(u.name+".replay", nil) // the option below would ask to create it
	m := u.refuseBad(deadLetters, append(u.login(), kgo.AllowAutoTopicCreation())...)
	defer m.stop(u.t)
	reason := m.awaitBlocked(u.t, cause)
	u.t.Log(reason)
	eventually(u.t, "the good record is handled", func() bool { handled, _ := u.count(); return handled == 1 })
	eventually(u.t, "the consumer is ready", func() bool { return m.Ready() == nil })
	offset, _ := u.offset()
	equal(u.t, "committed offset", offset, 0)

	command := strings.NewReplacer(replace...).Replace(strings.Split(reason, "`")[1])
	script, options, _ := strings.Cut(command, " --bootstrap-server <broker> ")
	tools := map[string]string{"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand", "kafka-configs.sh": "kafka.admin.ConfigCommand"}
	output, err := u.broker.Tool(u.t.Context(), tools[script], strings.Fields(options)...)
	if err != nil {
		u.t.Fatalf("%s: %v\n%s", command, err, output)
	}
	u.awaitCommit(u.name, 2)
}

func TestKafkaDeadLettersDoNotExpire(t *testing.T) {
	t.Parallel()
	k := newGuardedKafka(t)
	reader := []string{"READ group $", "READ topic $", "READ topic $.replay"}
	writer := slices.Concat(reader, []string{"WRITE topic $.dead"})
	k.run(t, "two instances create the topic", func(u *tenant) {
		log := new(logbook)
		cfg := subscribe.Config{Group: u.name, Topics: []string{u.name}, DeadLetters: u.name + ".dead", Log: log.logger()}
		refuse := func(context.Context, event.Message) error { return subscribe.Permanent(errors.New("a bug")) }
		u.send("bad", "1", nil)
		s := newSubscription(u.t, nil)
		for range 2 {
			s.run(onkafka.New(cfg, refuse, u.brokers, kgo.AllowAutoTopicCreation(), kgo.HeartbeatInterval(100*time.Millisecond)))
		}
		u.awaitCommit(u.name, 1)
		equal(u.t, "settings", u.ownSettings(cfg.DeadLetters), keptForever)
		equal(u.t, "the log has a complaint: "+log.String(), strings.Contains(log.String(), "place"), false)
	})
	k.run(t, "inherited limits are lifted at the start", func(u *tenant) {
		u.createKnown(u.name+".dead", small)
		u.allow(writer...)
		u.allow("ALTER_CONFIGS topic $.dead")
		defer u.refuseBad(u.name+".dead", u.login()...).stop(u.t)
		u.awaitSettings(u.name+".dead", "max.message.bytes=10000 retention.bytes=-1 retention.ms=-1")
	})
	k.run(t, "the topic's own limits stay", func(u *tenant) {
		u.createKnown(u.name+".dead", map[string]*string{"retention.ms": new("604800000"), "retention.bytes": new("1000000000")})
		u.givesUp(u.name+".dead", "retention.bytes=1000000000 retention.ms=604800000")
	})
	k.run(t, "a topic that is only compacted has no retention", func(u *tenant) {
		u.createKnown(u.name+".dead", map[string]*string{"cleanup.policy": new("compact")})
		u.givesUp(u.name+".dead", "cleanup.policy=compact")
	})
	k.run(t, "may not read the settings", func(u *tenant) {
		u.createKnown(u.name+".dead", nil)
		u.allow(writer...)
		u.givesUp(u.name+".dead", "", u.login()...)
	})
	k.run(t, "may only create", func(u *tenant) {
		u.allow(writer...)
		u.allow("CREATE topic $.dead")
		u.givesUp(u.name+".dead", keptForever, u.login()...)
	})
	k.run(t, "may not create", func(u *tenant) {
		u.allow(writer...)
		u.followsAdvice(u.name+".dead", "TOPIC_AUTHORIZATION_FAILED")
		equal(u.t, "settings", u.ownSettings(u.name+".dead"), keptForever)
	})
	k.run(t, "a refusal is logged before a record fails", func(u *tenant) {
		log := new(logbook)
		u.allow(writer...)
		defer u.start(consume.Config{DeadLetters: u.name + ".dead", Log: log.logger()}, new(tally).handle, u.login()...).stop(u.t)
		log.await(u.t, "--create --topic "+u.name+".dead")
	})
	k.run(t, "may not alter", func(u *tenant) {
		u.createKnown(u.name+".dead", nil)
		u.allow(writer...)
		u.allow("DESCRIBE_CONFIGS topic $.dead")
		u.followsAdvice(u.name+".dead", "TOPIC_AUTHORIZATION_FAILED")
		equal(u.t, "settings", u.ownSettings(u.name+".dead"), "retention.bytes=-1 retention.ms=-1")
	})
	k.run(t, "may not alter a topic with its own age limit", func(u *tenant) {
		u.createKnown(u.name+".dead", map[string]*string{"retention.ms": new("-1")})
		u.allow(writer...)
		u.allow("DESCRIBE_CONFIGS topic $.dead")
		u.givesUp(u.name+".dead", "retention.ms=-1", u.login()...)
	})
	k.run(t, "a policy refuses another setting", func(u *tenant) {
		u.givesUp(u.name+".fixed", "max.message.bytes=67108864 retention.bytes=-1 retention.ms=-1")
	})
	k.run(t, "a policy refuses a large limit", func(u *tenant) {
		u.givesUp(u.name+".capped", strings.Replace(keptForever, "67108864", "1052684", 1)) // 4 KiB above the topic of the events
	})
	k.run(t, "a policy refuses the new topic", func(u *tenant) {
		u.allow(reader...)
		u.allow("WRITE topic $.finite", "CREATE topic $.finite", "ALTER_CONFIGS topic $.finite")
		u.followsAdvice(u.name+".finite", "nothing is kept for ever", "=-1", "=7776000000")
	})
	k.run(t, "a policy refuses the change", func(u *tenant) {
		u.createKnown(u.name+".finite", nil)
		u.allow(reader...)
		u.allow("WRITE topic $.finite", "ALTER_CONFIGS topic $.finite")
		u.followsAdvice(u.name+".finite", "nothing is kept for ever", "=-1", "=7776000000")
	})
	k.run(t, "the topic is deleted", func(u *tenant) {
		dead := u.name + ".dead"
		deleteTopic := func() {
			_, err := u.admin.DeleteTopic(u.t.Context(), dead)
			must(u.t, err)
			u.awaitSettings(dead, "")
		}
		m := u.refuseBad(dead)
		u.awaitSettings(dead, keptForever)
		deleteTopic()
		u.send("bad", "1", nil)
		u.awaitCommit(u.name, 1)
		equal(u.t, "settings", u.ownSettings(dead), keptForever)

		deleteTopic() // the client has written to it, and does not accept another topic of that name
		u.send("bad", "2", nil)
		m.awaitBlocked(u.t, "start the consumer again")
		m.stop(u.t)
		defer u.refuseBad(dead).stop(u.t)
		u.awaitCommit(u.name, 2)
		equal(u.t, "settings", u.ownSettings(dead), keptForever)
	})
	t.Run("ACLs", func(t *testing.T) { testACLsOfConsumers(t, k) })
}

// Compaction would keep only the last dead letter of a key.
func TestKafkaDeadLettersDoNotInheritCompaction(t *testing.T) {
	t.Parallel()
	server := ownKafka(t)
	s := newStreamOn(t, server.url, 1)
	compact := []kadm.AlterConfig{{Name: "log.cleanup.policy", Value: new("compact")}}
	altered, err := s.admin.AlterBrokerConfigs(t.Context(), compact)
	must(t, err)
	must(t, altered[0].Err)
	eventually(t, "the broker has the default", func() bool {
		described, err := s.admin.DescribeBrokerConfigs(t.Context())
		return err == nil && slices.ContainsFunc(described[0].Configs, func(c kadm.Config) bool { return c.MaybeValue() == "compact" })
	})
	s.createKnown(s.name+".dead", nil)
	s.givesUp(s.name+".dead", "cleanup.policy=delete retention.ms=-1")
}

func TestKafkaDeadLettersHaveUpToThreeReplicas(t *testing.T) {
	t.Parallel()
	const safe = "cleanup.policy=delete max.message.bytes=67108864 min.insync.replicas=2 retention.bytes=-1 retention.ms=-1"
	for brokers, settings := range map[int]string{1: keptForever, 2: keptForever, 3: safe, 5: safe} {
		t.Run(fmt.Sprint(brokers), func(t *testing.T) {
			t.Parallel()
			cluster, err := kfake.NewCluster(kfake.NumBrokers(brokers))
			must(t, err)
			defer cluster.Close()
			s := newStreamOn(t, cluster.ListenAddrs()[0], 1)
			defer s.refuseBad(s.name + ".dead").stop(t)
			s.awaitSettings(s.name+".dead", settings)
			topics, err := s.admin.ListTopics(t.Context(), s.name+".dead")
			must(t, err)
			equal(t, "replicas", topics[s.name+".dead"].Partitions.NumReplicas(), min(brokers, 3))
		})
	}
}

// Some services that speak Kafka's protocol have no request for settings.
func TestKafkaDeadLettersWithoutDescribeConfigs(t *testing.T) {
	t.Parallel()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.DescribeConfigs.Int16(), -1)
	s := newStream(t, 1)
	s.createKnown(s.name+".dead", nil)
	s.givesUp(s.name+".dead", "", kgo.MaxVersions(versions))
}
