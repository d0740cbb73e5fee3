package kafkabroker

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// reader implements broker.Reader.
type reader struct {
	*kafkaclient.Reader
	partitioner kgo.TopicPartitioner // it has no state for records with keys
	keyed       kgo.Record           // is reused by Partition
}

func (r *reader) IDs(ctx context.Context, names []string) (map[string]string, error) {
	ids, err := r.TopicIDs(ctx, slices.DeleteFunc(slices.Clone(names), func(name string) bool { return route.IllegalTopic(name) != "" }))
	for name, id := range ids {
		switch id {
		case "":
			delete(ids, name)
		case kafkaclient.NoTopic:
			ids[name] = broker.Deleted
		}
	}
	return ids, kafkaclient.WithCause(ctx, err)
}

func (r *reader) Describe(ctx context.Context, topic string) (t broker.Topic, err error) {
	if t.Partitions, err = r.Partitions(ctx, topic); err != nil || t.Partitions == 0 {
		return t, kafkaclient.WithCause(ctx, err)
	}
	policy, known, err := r.CleanupPolicy(ctx, topic)
	t.Compacted, t.Expires, t.Assumed = !known || strings.Contains(policy, "compact"), policy != "compact", !known
	return t, kafkaclient.WithCause(ctx, err)
}

func (r *reader) Starts(ctx context.Context, topics []string) (broker.Offsets, error) {
	return offsets(r.Reader.Starts(ctx, topics))
}

func (r *reader) Ends(ctx context.Context, patterns []string) (broker.Offsets, error) {
	return offsets(r.Reader.Ends(ctx, func(topic string) bool { return route.Allows(patterns, topic) }))
}

func offsets(listed kadm.ListedOffsets, err error) (broker.Offsets, error) {
	all := broker.Offsets{}
	listed.Each(func(o kadm.ListedOffset) { all[broker.Partition{Topic: o.Topic, Number: o.Partition}] = o.Offset })
	return all, err
}

func (r *reader) Read(ctx context.Context, what broker.Range, visit func(*broker.Stored) error) error {
	if what.Progress == nil {
		what.Progress = func(int64, int64) {}
	}
	s, least := &broker.Stored{}, func(p kafkaclient.Partition) int64 { return what.From[broker.Partition(p)] }
	var visitErr error
	err := r.ReadFrom(ctx, what.Topics, what.Since, least, func(k *kgo.Record) error {
		s.Offset = k.Offset
		s.Message = route.Message{Topic: k.Topic, Partition: k.Partition, Time: k.Timestamp, Key: k.Key, Value: k.Value, Headers: s.Headers[:0]}
		for _, h := range k.Headers {
			s.Add(h.Key, h.Value)
		}
		visitErr = visit(s)
		return visitErr
	}, what.Progress)
	if visitErr == nil && errors.Is(err, kerr.TopicAuthorizationFailed) {
		return readDeniedError{err}
	}
	return err
}

func (r *reader) Partition(key []byte, n int) int32 {
	r.keyed.Key = key
	r.keyed.Partition = route.AnyPartition
	return int32(r.partitioner.Partition(&r.keyed, n))
}

func (r *reader) Repeat(ctx context.Context, s *broker.Stored) error {
	k := &kgo.Record{}
	kafka.SetRecord(k, &s.Message, nil)
	k.Timestamp = s.Time
	return r.Append(ctx, k)
}
