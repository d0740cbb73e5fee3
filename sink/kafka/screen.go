package kafka

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// limits say which records a topic accepts. Brokers reject a whole batch for one bad record, so the sink checks each record before it joins one.
type limits struct {
	partitions int32
	maxBatch   int32 // max.message.bytes; 0 if it is unknown
	segment    int32 // segment.bytes, which limits a batch too; 0 if it is unknown
	compacted  bool
	screened   bool // Config.Screen is set; without it, the brokers judge the key and the size of a record
}

// limitsKnownFor is how long the sink rejects records without asking the brokers whether the topic has changed.
const limitsKnownFor = time.Second

// ErrTopicChanged reports that a topic now accepts a record that the Kafka client of this sink would not send. Nothing has failed: flush the
// sink, and open a new one.
var ErrTopicChanged = broker.ErrReopen

// readLimits returns the limits of a topic. Its configuration stays unknown without the right to read it and, unless Config.Screen is set, if
// the brokers do not tell it for another reason.
func (k *Sink) readLimits(ctx context.Context, name string, found topicFacts) (l limits, err error) {
	l.partitions = int32(found.partitions)
	l.screened = k.cfg.Screen
	configs := found.configs
	if configs == nil && !found.denied {
		err = kafkaclient.Retry(ctx, func() (err error) { // a new topic takes time to reach all brokers
			configs, err = kafkaclient.TopicConfigs(ctx, k.client, name)
			return err
		})
	}
	needed := k.cfg.Screen || ctx.Err() != nil // after a timeout, the next sink may get an answer
	if err != nil && needed && !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return l, fmt.Errorf("look up the configuration of topic %q: %w", name, err)
	}
	size, _ := strconv.ParseInt(configs["max.message.bytes"], 10, 32)
	l.maxBatch, l.compacted = int32(size), strings.Contains(configs["cleanup.policy"], "compact")
	segment, _ := strconv.ParseInt(configs["segment.bytes"], 10, 32)
	l.segment = int32(segment)
	return l, nil
}

// rejects returns why the topic does not accept r, or "".
func (l *limits) rejects(r *kgo.Record) string {
	switch {
	case r.Partition >= l.partitions:
		return fmt.Sprintf("it names partition %d, and its topic has %d partitions", r.Partition, l.partitions)
	case !l.screened:
	case l.compacted && r.Key == nil:
		return "it has no key, and its topic is compacted"
	case l.maxBatch > 0 && batchSize(r) > int(l.maxBatch):
		return fmt.Sprintf("it has %d bytes before compression, max.message.bytes of its topic allows %d", batchSize(r), l.maxBatch)
	}
	return ""
}

// batchSize returns at least the size that kgo computes for a batch with only r. A batch has 65 bytes of its own, a record up to 31.
func batchSize(r *kgo.Record) int {
	size := 65 + 31 + len(r.Key) + len(r.Value)
	for i := range r.Headers {
		size += 8 + len(r.Headers[i].Key) + len(r.Headers[i].Value)
	}
	return size
}

// screen returns a *route.PoisonError if the topic of r does not accept it.
func (k *Sink) screen(ctx context.Context, ev *decode.Event, r *record) error {
	t := r.topic
	reason := t.limits.rejects(&r.Record)
	if reason == "" {
		return nil
	}
	if time.Since(t.limitsRead) > limitsKnownFor || t.limits.partitions == 0 {
		before := t.limits
		now, err := k.ensureTopic(ctx, ev, r.Topic, true)
		if err != nil {
			return err
		}
		if now.limits != before || before.partitions == 0 { // a new topic without leaders may be listed without partitions
			return fmt.Errorf("topic %q: %w", r.Topic, ErrTopicChanged)
		}
	}
	return &route.PoisonError{EventRef: route.Ref(ev, r.Topic), Kind: route.Refused, Reason: reason}
}
