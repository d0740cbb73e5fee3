package services

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	onkafka "github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// smallBatch is the bytes of about 15 records. A consumer may exceed its limits by one fetch, and a fetch has whole batches.
const smallBatch = 512

// kafkaTopic is a carrier with one partition.
type kafkaTopic struct {
	stream   *stream
	producer *kgo.Client
}

func newKafkaTopic(t testing.TB) carrier {
	t.Helper()
	s := newStream(t, 1)
	s.create(s.name+".dead", 1, nil)
	producer, err := kgo.NewClient(s.brokers, kgo.DefaultProduceTopic(s.name), kgo.UnknownTopicRetries(100),
		kgo.ProducerBatchMaxBytes(smallBatch), kgo.ProducerBatchCompression(kgo.NoCompression()))
	must(t, err)
	t.Cleanup(producer.Close)
	return &kafkaTopic{s, producer}
}

func ownKafka(t *testing.T) server {
	t.Helper()
	k, err := servers.Kafka(t.Context(), servers.KafkaOptions{})
	must(t, err)
	t.Cleanup(func() { k.Close() })
	return server{k.Addr(), "kafka: {brokers: '" + k.Addr() + "', topics: {partitions: 4}}", k.Kill, k.Start}
}

// joinOnKafka makes a static member if CONSUME_INSTANCE is set. Its next process does not wait for the session timeout.
func joinOnKafka(addrs string, cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	opts := []kgo.Opt{kgo.SeedBrokers(strings.Split(addrs, ",")...)}
	if id := os.Getenv("CONSUME_INSTANCE"); id != "" {
		opts = append(opts, kgo.InstanceID(id))
	}
	return onkafka.New(cfg, handle, opts...)
}

func (k *kafkaTopic) address() address {
	addrs, _ := kafka()
	return address{"kafka", addrs, k.stream.name, k.stream.name, k.stream.name + ".dead"}
}

func (k *kafkaTopic) options(cfg subscribe.Config) []kgo.Opt {
	opts := []kgo.Opt{k.stream.brokers, kgo.HeartbeatInterval(100 * time.Millisecond)}
	if cfg.MaxRecords > 0 {
		opts = append(opts, kgo.FetchMaxPartitionBytes(smallBatch))
	}
	return opts
}

func (k *kafkaTopic) consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	return onkafka.New(cfg, handle, k.options(cfg)...)
}

func (k *kafkaTopic) batchConsumer(cfg subscribe.Config, handle subscribe.BatchHandler) (subscribe.Consumer, error) {
	return onkafka.NewBatch(cfg, handle, k.options(cfg)...)
}

func (k *kafkaTopic) send(key, value string) {
	r := &kgo.Record{Key: []byte(key), Value: []byte(value), Headers: []kgo.RecordHeader{{Key: "type", Value: []byte(key[len(key)-1:])}}}
	k.producer.Produce(k.stream.t.Context(), r, func(_ *kgo.Record, err error) {
		if err != nil {
			k.stream.t.Error(err)
		}
	})
}

func (k *kafkaTopic) flush() { must(k.stream.t, k.producer.Flush(k.stream.t.Context())) }

func (k *kafkaTopic) deadLetters() (letters []event.Message) {
	for _, r := range (&database{t: k.stream.t}).records(k.address().DeadLetters) {
		letters = append(letters, consume.Message(r))
	}
	return letters
}

func (k *kafkaTopic) expire() {
	const end = -1
	_, err := k.stream.admin.DeleteRecords(k.stream.t.Context(), kadm.OffsetsList{{Topic: k.stream.name, At: end}}.Offsets())
	must(k.stream.t, err)
}
