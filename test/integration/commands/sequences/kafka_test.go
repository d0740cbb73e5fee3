package sequences

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// Kafka compacts only full segments. The events of a sequence never fill one, but two records with the key filler do.
const (
	segmentBytes = 1 << 20
	filler       = "filler"
)

type kafka struct {
	w          *world
	server     *servers.Broker
	client     *kgo.Client
	partitions []partition
}

type partition struct {
	topic  kadm.CreateTopicResponse
	number int32
	next   int64
}

// kafkaBrokers returns what gives a world its topics on one server, which starts when it is first needed.
func kafkaBrokers(t *testing.T) func(*world) broker {
	start := whenNeeded(t, func() (*servers.Broker, error) {
		return servers.Kafka(t.Context(), servers.KafkaOptions{Properties: map[string]string{
			"log.cleaner.backoff.ms": "200", "log.cleaner.dedupe.buffer.size": "2000000", "log.index.size.max.bytes": "65536",
			"log.segment.delete.delay.ms": "1000", "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
			"broker.session.timeout.ms": "120000", // a broker that waits for the CPU must not lose its partitions
		}})
	})
	return func(w *world) broker {
		server, err := start()
		w.story.check(err)
		client, err := kgo.NewClient(kgo.SeedBrokers(server.Addr()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(stallLimit), kgo.MetadataMinAge(100*time.Millisecond))
		w.story.check(err)
		w.cleanups = append(w.cleanups, client.Close)
		k := &kafka{w: w, server: server, client: client}
		topics := []string{w.name + ".events.a", w.name + ".events.b", w.name + ".events." + ignorable}
		w.cleanups = append(w.cleanups, func() {
			_, err := kadm.NewClient(client).DeleteTopics(w.ctx, append(topics, k.topic(retired), k.topic(remaining), w.name+".checkpoints", w.name+".dead-letters")...)
			w.story.check(err)
		})
		k.createTopics(topics...)
		return k
	}
}

func (k *kafka) createTopics(topics ...string) {
	w, count := k.w, either[int32](k.w.options[twoPartitions], 2, 1)
	created, err := kadm.NewClient(k.client).CreateTopics(w.ctx, count, 1, map[string]*string{
		"cleanup.policy": new(either(w.options[compacted], "compact", "delete")), "segment.bytes": new(strconv.Itoa(segmentBytes)),
		"min.cleanable.dirty.ratio": new("0"), "delete.retention.ms": new("0"),
	}, topics...)
	w.story.check(err)
	for _, topic := range created.Sorted() {
		w.story.check(topic.Err)
		for number := range count {
			k.partitions = append(k.partitions, partition{topic: topic, number: number})
		}
	}
	k.read() // waits for the leaders
}

func (k *kafka) recreate() []string {
	k.replace("a")
	return []string{"a"}
}

func (k *kafka) topic(short string) string { return k.w.name + ".events." + short }

// expire removes the records of a topic as retention does. They must have been read.
func (k *kafka) expire(short string) {
	ends := kadm.Offsets{}
	for _, p := range k.partitions {
		if p.topic.Topic == k.topic(short) {
			ends.Add(kadm.Offset{Topic: p.topic.Topic, Partition: p.number, At: p.next})
		}
	}
	deleted, err := kadm.NewClient(k.client).DeleteRecords(k.w.ctx, ends)
	k.w.story.check(err)
	k.w.story.check(deleted.Error())
}

// replace deletes a topic, and creates an empty one with its name.
func (k *kafka) replace(short string) {
	name := k.topic(short)
	_, err := kadm.NewClient(k.client).DeleteTopic(k.w.ctx, name)
	k.w.story.check(err)
	k.client.PurgeTopicsFromClient(name)
	k.partitions = slices.DeleteFunc(k.partitions, func(p partition) bool { return p.topic.Topic == name })
	k.createTopics(name)
}

func (*kafka) supports(option) bool { return true }
func (*kafka) shared() bool         { return true }
func (*kafka) readable() bool       { return true }

func (k *kafka) configure(config object) {
	section := config["sink"].(object) // Kafka has these keys under its own name too
	delete(config, "sink")
	config["kafka"], section["brokers"], section["dead_letter_topic"] = section, []string{k.server.Addr()}, k.w.name+".dead-letters"
	config["checkpoint"].(object)["topic"] = k.w.name + ".checkpoints"
}

func (k *kafka) read() (messages []message) {
	for i := range k.partitions {
		messages = append(messages, k.readToEnd(&k.partitions[i])...)
	}
	return messages
}

// readToEnd returns the committed records from p.next on. It waits for open transactions.
func (k *kafka) readToEnd(p *partition) (messages []message) {
	k.w.bridge.await("topic "+p.topic.Topic+" is read to its end", func() bool {
		fetched := k.fetch(p)
		if kerr.IsRetriable(fetched.Err) {
			return false
		}
		k.w.story.check(fetched.Err)
		for _, r := range fetched.Records {
			if string(r.Key) == filler {
				continue
			}
			m := message{Topic: p.topic.Topic, Key: string(r.Key), Headers: map[string]string{}, Value: either(r.Value == nil, nil, new(string(r.Value)))}
			for _, h := range r.Headers {
				m.Headers[h.Key] = string(h.Value)
			}
			messages = append(messages, m)
		}
		return p.next >= fetched.HighWatermark
	})
	return messages
}

// fetch makes one request. Unlike a consumer, that tells at once if there is nothing to read.
func (k *kafka) fetch(p *partition) (fetched kgo.FetchPartition) {
	from := kmsg.NewFetchRequestTopicPartition()
	from.Partition, from.FetchOffset, from.PartitionMaxBytes = p.number, p.next, segmentBytes
	request := kmsg.NewPtrFetchRequest()
	request.IsolationLevel = 1
	request.Topics = []kmsg.FetchRequestTopic{{Topic: p.topic.Topic, TopicID: p.topic.ID, Partitions: []kmsg.FetchRequestTopicPartition{from}}}
	answer, err := request.RequestWith(k.w.ctx, k.client.SeedBrokers()[0])
	k.w.story.check(err)
	k.w.story.check(kerr.ErrorForCode(answer.ErrorCode))
	opts := kgo.ProcessFetchPartitionOpts{Offset: p.next, IsolationLevel: kgo.ReadCommitted(), Topic: p.topic.Topic, Partition: p.number}
	fetched, p.next = kgo.ProcessFetchPartition(opts, &answer.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	return fetched
}

// compact returns when each key has at most one record. Tombstones go when a partition is compacted for the second time.
func (k *kafka) compact() {
	for _, p := range k.partitions {
		if p.next == 0 {
			continue
		}
		for range 2 {
			r := &kgo.Record{Topic: p.topic.Topic, Partition: p.number, Key: []byte(filler), Value: make([]byte, segmentBytes/2)}
			k.w.story.check(k.client.ProduceSync(k.w.ctx, r).FirstErr())
		}
		k.w.bridge.await("topic "+p.topic.Topic+" is compacted", func() bool {
			p.next = 0
			messages, keys := k.readToEnd(&p), map[string]bool{}
			for _, m := range messages {
				keys[m.Key] = true
			}
			return len(keys) == len(messages)
		})
	}
}
