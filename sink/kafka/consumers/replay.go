package consumers

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// maxRecord is the client's limit for one record. It is high, so that the topic's max.message.bytes decides.
const maxRecord = 64 << 20

// Replay sends a consumer group's dead letters from topic to GROUP.replay, which only that group reads. In the original topic all
// other groups would get them again, and compaction would keep the old value of a key.
//
// Dead letters are sorted by their original offsets, because retry topics may have reordered them.
// expired gets the origin of each letter that Replayed.Expired counts.
func (c Cluster) Replay(ctx context.Context, topic, group string, expired func(origin string)) (broker.Replayed, error) {
	result := broker.Replayed{Topic: group + ".replay"}
	client, err := kafkaclient.NewClient(ctx, append(slices.Clone(c.Client),
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(int32(cmp.Or(c.MaxRequest, maxRecord))), kgo.RecordDeliveryTimeout(timeout),
		kgo.RecordPartitioner(partitioner(topic)), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.KeepControlRecords())...)
	if err != nil {
		return result, err
	}
	defer client.Close()
	earlier, err := c.readProgress(ctx, client, topic, group, result.Topic)
	if err != nil {
		return result, err
	}
	letters := newSorter()
	defer letters.close()
	origins := map[string]bool{topic: true}
	unmarked := positions{} // the end of each partition in which a letter of the group has no mark
	open := 0
	result.Deleted, err = c.read(ctx, topic, earlier.done, func(r *kgo.Record) error {
		isOurs := header(r, broker.LetterGroup) == group
		lacksMark := isOurs && r.Offset >= earlier.marked[r.Partition]
		if lacksMark || unmarked[r.Partition] > 0 {
			unmarked[r.Partition] = r.Offset + 1
		}
		switch {
		case !isOurs:
		case earlier.isReplayed(r):
			result.Earlier++
		default:
			open++
			origins[cmp.Or(header(r, broker.LetterTopic), topic)] = true
			r.Headers = append(slices.Clip(r.Headers), kgo.RecordHeader{Key: headerLetter, Value: []byte(nameOf(r))})
			return letters.add(r)
		}
		return nil
	})
	if err == nil && open+result.Earlier == 0 {
		err = broker.NoLetters("topic", topic, group)
	}
	if err != nil || len(unmarked) == 0 {
		return result, err
	}
	if open > 0 {
		target := kafkaclient.NewTopic{Name: result.Topic, PartitionsFrom: topic, Configs: roomFor(ctx, client, origins)}
		if _, err := kafkaclient.EnsureTopic(ctx, client, target, c.Create); err != nil {
			return result, err
		}
	}
	s := &sender{client: client, result: &result, expired: expired, keys: map[string]bool{}}
	if err = letters.each(func(letter *kgo.Record) error { return s.send(ctx, letter) }); err == nil {
		err = s.flush(ctx)
	}
	if err == nil {
		err = earlier.store(ctx, client, unmarked)
	}
	return result, kafkaclient.WithCause(ctx, err)
}

// partitioner is the name of the topic with the dead letters. Its marks name their partitions, and other records go by their keys.
type partitioner string

func (letters partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	if topic == string(letters) {
		return kgo.ManualPartitioner().ForTopic(topic)
	}
	return kgo.StickyKeyPartitioner(nil).ForTopic(topic)
}
