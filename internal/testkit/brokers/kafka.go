package brokers

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

type kafka struct {
	site   *site.Site
	seeds  []string
	server *servers.Broker // nil unless it is breakable
	topic  string          // the only topic of events, if it is not ""
}

// Kafka returns the Kafka that the tests of this process share. The Site's topics of events are those that have its name and a dot.
func Kafka(s *site.Site) site.Broker { return kafka{site: s, seeds: site.Kafka(s.T)} }

// KafkaTopic is Kafka for a Site whose events are all in one topic.
func KafkaTopic(s *site.Site, topic string) site.Broker {
	return kafka{site: s, seeds: site.Kafka(s.T), topic: topic}
}

// KafkaTopicOn is KafkaTopic on a server of the test.
func KafkaTopicOn(s *site.Site, server *servers.Broker, topic string) site.Broker {
	return kafka{site: s, seeds: []string{server.Addr()}, topic: topic}
}

// BreakableKafka starts a Kafka for one Site. crash kills it, and starts it again.
func BreakableKafka(s *site.Site) (_ site.Broker, crash func()) {
	server, err := servers.Kafka(s.T.Context(), servers.KafkaOptions{})
	s.Check(err)
	s.T.Cleanup(func() { _ = server.Close() })
	return kafka{site: s, seeds: []string{server.Addr()}, server: server}, func() {
		s.Check(server.Kill())
		s.Check(server.Start(s.T.Context()))
	}
}

func (k kafka) Keys() site.Keys {
	return site.Keys{
		Top:        "kafka: {brokers: '" + k.Address() + "', dead_letter_topic: $NAME-dead, topics: {partitions: 3}}",
		Checkpoint: "topic: $NAME-state",
	}
}

// WithLZ4 names the codec of a Kafka, so that a measurement does not depend on the default of a release.
func WithLZ4(kafka site.Broker) site.Broker { return withLZ4{kafka} }

type withLZ4 struct{ site.Broker }

func (k withLZ4) Keys() site.Keys {
	keys := k.Broker.Keys()
	keys.Top = strings.Replace(keys.Top, "kafka: {", "kafka: {compression: lz4, ", 1)
	return keys
}

func (k kafka) Address() string { return strings.Join(k.seeds, ",") }

func (kafka) Listen() {}

func (k kafka) Messages() (all []site.Message) {
	k.site.T.Helper()
	ours := func(topic string) bool { return strings.Contains(topic, k.site.Name+".") }
	if k.topic != "" {
		ours = Topic(k.topic)
	}
	ReadKafka(k.site.T, k.seeds, ours, func(r *kgo.Record) { all = append(all, MessageOf(r)) })
	return all
}

// MessageOf converts a record of Kafka.
func MessageOf(r *kgo.Record) site.Message {
	m := site.Message{Topic: r.Topic, Key: string(r.Key), Value: string(r.Value), Headers: map[string]string{}}
	for _, h := range r.Headers {
		m.Headers[h.Key] = string(h.Value)
	}
	return m
}

// Topic returns a filter for ReadKafka that matches one topic.
func Topic(name string) func(string) bool { return func(topic string) bool { return topic == name } }

// ReadKafka visits the committed records that the matching topics have now, in the order of each partition. It waits for the end of open
// transactions.
func ReadKafka(t testing.TB, seeds []string, match func(topic string) bool, visit func(*kgo.Record)) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context()) // a test may read while it cleans up
	client, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(100*time.Millisecond), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords()) // the last record of a transaction is one
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var ends map[partition]int64
	site.Await(t, "the ends of the topics", func() (err error) { // a partition may have no leader yet
		ends, err = endsOf(ctx, kadm.NewClient(client), match)
		return err
	})
	starts := map[string]map[int32]kgo.Offset{}
	for p := range ends {
		if starts[p.topic] == nil {
			starts[p.topic] = map[int32]kgo.Offset{}
		}
		starts[p.topic][p.number] = kgo.NewOffset().AtStart()
	}
	client.AddConsumePartitions(starts)
	for len(ends) > 0 {
		polling, cancel := context.WithTimeout(ctx, site.Patience) // for some of the records, because there may be millions
		fetches := client.PollFetches(polling)
		cancel()
		if err := fetches.Err(); err != nil {
			t.Fatalf("read Kafka up to %v: %v", ends, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				visit(r)
			}
			if p := (partition{r.Topic, r.Partition}); r.Offset+1 >= ends[p] {
				delete(ends, p)
			}
		})
	}
}

type partition struct {
	topic  string
	number int32
}

// endsOf returns the end offset of each partition of the matching topics that has records.
func endsOf(ctx context.Context, admin *kadm.Client, match func(topic string) bool) (map[partition]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, site.Patience)
	defer cancel()
	topics, err := admin.ListTopics(ctx)
	names := slices.DeleteFunc(topics.Names(), func(name string) bool { return !match(name) })
	if err != nil || len(names) == 0 {
		return nil, err
	}
	starts, startsErr := admin.ListStartOffsets(ctx, names...)
	listed, endsErr := admin.ListEndOffsets(ctx, names...)
	ends := map[partition]int64{}
	listed.Each(func(end kadm.ListedOffset) {
		if start, _ := starts.Lookup(end.Topic, end.Partition); end.Offset > start.Offset {
			ends[partition{end.Topic, end.Partition}] = end.Offset
		}
	})
	return ends, errors.Join(startsErr, endsErr, starts.Error(), listed.Error())
}
