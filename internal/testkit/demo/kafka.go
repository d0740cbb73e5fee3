package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// kafkaReader reads one topic, or all that match a regular expression.
type kafkaReader struct {
	*kgo.Client
	topic string
	next  map[int32]int64 // by partition: the offset behind the last one read
}

// ReadKafka returns a reader of a topic that exists.
func ReadKafka(brokers []string, topic string) (Reader, error) {
	return readKafka(brokers, topic, kgo.MetadataMinAge(100*time.Millisecond)) // a new topic can look unknown for a moment
}

// ReadKafkaTopics returns a reader of the topics that match a regular expression, also of later ones. It has no End.
func ReadKafkaTopics(brokers []string, regex string) (Reader, error) {
	return readKafka(brokers, regex, kgo.ConsumeRegex(), kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(2*time.Second))
}

func readKafka(brokers []string, topic string, more ...kgo.Opt) (Reader, error) {
	client, err := kgo.NewClient(append(more,
		kgo.SeedBrokers(brokers...),
		kgo.ClientID("walferry-demo-consumer"),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(500*time.Millisecond), // a busy broker can let a fetch wait that it could answer
		kgo.KeepControlRecords(),               // else a partition that ends with one would never seem read to its end
	)...)
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	return &kafkaReader{Client: client, topic: topic, next: map[int32]int64{}}, nil
}

func (k *kafkaReader) End(ctx context.Context) (func() bool, error) {
	listed, err := kadm.NewClient(k.Client).ListEndOffsets(ctx, k.topic)
	if err == nil {
		err = listed.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("consumer: list the end offsets of topic %s: %w", k.topic, err)
	}
	return func() bool {
		for _, end := range listed[k.topic] {
			if k.next[end.Partition] < end.Offset {
				return false
			}
		}
		return true
	}, nil
}

func (k *kafkaReader) Read(ctx context.Context) (records []Record, err error) {
	fetches := k.PollFetches(ctx)
	fetches.EachError(func(topic string, partition int32, cause error) {
		err = errors.Join(err, fmt.Errorf("consumer: topic %s, partition %d: %w", topic, partition, cause))
	})
	fetches.EachRecord(func(r *kgo.Record) {
		k.next[r.Partition] = r.Offset + 1
		if !r.Attrs.IsControl() {
			records = append(records, Record{
				Place: fmt.Sprintf("%s[%d]@%d", r.Topic, r.Partition, r.Offset),
				Key:   string(r.Key), ID: header(r, idHeader), Position: header(r, positionHeader), Value: r.Value,
			})
		}
	})
	return records, err
}

// header returns the value of a record's header, "" if it is not there.
func header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
