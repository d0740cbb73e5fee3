package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Loss is a range of offsets that the brokers acknowledged and then lost. The disk of the only replica failed, an out-of-sync replica
// became leader, or the topic was deleted. A loss is detected when a partition ends before its last acknowledged event, or its topic has another ID
// or none. Idempotence does not reveal it: an empty partition has forgotten the producer too, and accepts any sequence number.
type Loss struct {
	Topic     string
	Partition int32
	From, To  int64 // the lost offsets are [From, To)
	// Last is the position of the last acknowledged event of the topic, zero if it is not known.
	Last event.Position
	// DeletedID is the ID that the topic had, if it was deleted. From then on, it is also a part of the result of Topics.Ends.
	DeletedID string
}

// certainAfter is how long a broker that was paused may take to learn that it is no longer the leader, or that a topic was created. Until then
// it answers with an end offset that is too low, or without the topic.
const certainAfter = 10 * time.Second

// FindLosses compares the topics' IDs and end offsets with what they have acknowledged, and records any lost ranges in Config.Topics. It is needed for
// idle partitions; on active ones, the next acknowledgement reveals a loss.
func (k *Sink) FindLosses(ctx context.Context) error {
	known := k.cfg.Topics.ends() // both lookups use this snapshot: a broker that is paused later cannot report end offsets below it
	replaced, lower, err := k.compare(ctx, known)
	if len(replaced)+len(lower) == 0 {
		return err
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(certainAfter):
	}
	again, lower, err := k.compare(ctx, known)
	for name, id := range again {
		if _, twice := replaced[name]; twice {
			k.cfg.Topics.replaced(name, known[name].id, id)
		}
	}
	k.cfg.Topics.lost(lower)
	return err
}

// topicEnds is a copy of a topic's ID and acknowledged end offsets.
type topicEnds struct {
	id   string
	next []int64
}

// compare returns the present ID of each topic in known that was deleted, or "" if it has none. For the other topics, it returns a Loss for each
// partition whose end offset on the broker is lower than the acknowledged one. replaced is valid even with an error.
func (k *Sink) compare(ctx context.Context, known map[string]topicEnds) (replaced map[string]string, lower []Loss, err error) {
	ids, err := kafkaclient.TopicIDs(ctx, k.client, slices.Collect(maps.Keys(known)))
	replaced = map[string]string{}
	var same []string
	for name, id := range ids {
		switch was := known[name].id; {
		case id == kafkaclient.NoTopic:
			replaced[name] = ""
		case id != was && id != "" && was != "":
			replaced[name] = id
		default:
			same = append(same, name)
		}
	}
	if len(same) == 0 { // given no names, kadm would list all topics
		return replaced, nil, err
	}
	ends, err := kadm.NewClient(k.client).ListEndOffsets(ctx, same...)
	if err != nil {
		return replaced, nil, fmt.Errorf("look up the ends of topics: %w", err)
	}
	ends.Each(func(o kadm.ListedOffset) {
		if t := known[o.Topic]; o.Err == nil && int(o.Partition) < len(t.next) && o.Offset < t.next[o.Partition] {
			lower = append(lower, Loss{Topic: o.Topic, Partition: o.Partition, From: o.Offset, To: t.next[o.Partition]})
		}
	})
	return replaced, lower, nil
}

// EventBefore returns the position of the last event before the given offset in a partition. It returns zero if the Kafka records have no position
// header, or if the client is not authorized to read them.
func (k *Sink) EventBefore(ctx context.Context, topic string, partition int32, offset int64) (last event.Position) {
	const near = 16 // how many offsets to look back; more than one, because transaction markers occupy offsets too
	if offset == 0 {
		return last
	}
	client, err := kafkaclient.NewClient(ctx, append(slices.Clone(k.cfg.Client), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {partition: kgo.NewOffset().At(max(0, offset-near))},
	}))...)
	if err != nil {
		return last
	}
	defer client.Close()
	client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
		text, _ := kafkaclient.Header(r, k.cfg.Route.PositionHeader)
		if p, err := event.ParsePosition(string(text)); err == nil && r.Offset < offset {
			last = p
		}
	})
	return last
}
