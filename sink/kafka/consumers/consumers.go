// Package consumers lists and replays the dead letters of Kafka consumers.
package consumers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// timeout limits each wait for the brokers.
const timeout = time.Minute

// Cluster says how to reach the brokers, and how to create a replay topic.
type Cluster struct {
	Client []kgo.Opt
	Create kafkaclient.Creation

	MaxRequest int // the limit of requests that Client has, or 0
}

// ErrNoTopic reports a topic of dead letters that does not exist.
var ErrNoTopic = errors.New("name the topic that the consumer has in Config.DeadLetters")

// List visits the consumers' dead letters in a topic that have no mark of a replay, in the order of each partition.
func (c Cluster) List(ctx context.Context, topic string, visit func(broker.Letter) error) (deleted int64, err error) {
	marked := marks{}
	if _, err := c.read(ctx, topic, nil, marked.note); err != nil {
		return 0, err
	}

	return c.read(ctx, topic, nil, func(r *kgo.Record) error {
		group := header(r, broker.LetterGroup)
		if group == "" || r.Offset < marked[group][r.Partition] {
			return nil
		}
		return visit(describe(r))
	})
}

func describe(letter *kgo.Record) broker.Letter {
	return broker.Letter{
		Time:    letter.Timestamp.UTC(),
		By:      header(letter, broker.LetterGroup),
		Origin:  originOf(letter).String(),
		ID:      header(letter, event.HeaderID),
		Reason:  header(letter, broker.LetterError),
		Omitted: header(letter, broker.LetterOmitted) != "",
	}
}

// read visits the committed records of a topic, up to its current end. Its fetches are small, because the topic may have a huge dead letter of a bridge.
// It returns how many records the topic has deleted, apart from those before the offsets in replayed.
func (c Cluster) read(ctx context.Context, topic string, replayed positions, visit func(*kgo.Record) error) (deleted int64, err error) {
	reader, err := kafkaclient.NewReader(ctx, c.Client, kafkaclient.ReaderOptions{Timeout: timeout, Samples: true})
	if err != nil {
		return 0, err
	}
	defer reader.Close()
	switch partitions, err := reader.Partitions(ctx, topic); {
	case err != nil:
		return 0, err
	case partitions == 0:
		return 0, fmt.Errorf("topic %q does not exist: %w", topic, ErrNoTopic)
	}
	starts, err := reader.Starts(ctx, []string{topic})
	if err != nil {
		return 0, err
	}
	starts.Each(func(start kadm.ListedOffset) {
		deleted += max(start.Offset-replayed[start.Partition], 0)
	})
	return deleted, reader.Read(ctx, []string{topic}, time.Time{}, visit, func(int64, int64) {})
}

func header(r *kgo.Record, key string) string {
	value, _ := kafkaclient.Header(r, key)
	return string(value)
}

// origin is where a consumer first read the record that became a dead letter.
type origin struct {
	topic     string
	partition int32
	offset    int64
}

func originOf(r *kgo.Record) origin {
	partition, _ := strconv.ParseInt(header(r, broker.LetterPartition), 10, 32)
	offset, _ := strconv.ParseInt(header(r, broker.LetterOffset), 10, 64)
	return origin{header(r, broker.LetterTopic), int32(partition), offset}
}

func (o origin) String() string { return fmt.Sprintf("%s/%d@%d", o.topic, o.partition, o.offset) }

// maxRecord is the client's limit for one record. It is high, so that the topic's max.message.bytes decides.
const maxRecord = 64 << 20

// Replay sends a consumer group's dead letters from topic to GROUP.replay, which only that group reads. In the original topic all
// other groups would get them again, and compaction would keep the old value of a key.
//
// Dead letters are sorted by their original offsets, because retry topics may have reordered them.
// expired gets each letter that Replayed.Expired counts.
func (c Cluster) Replay(ctx context.Context, topic, group string, expired func(broker.Letter)) (broker.Replayed, error) {
	result := broker.Replayed{Topic: group + ".replay"}
	client, err := kafkaclient.NewClient(ctx, append(slices.Clone(c.Client),
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(int32(cmp.Or(c.MaxRequest, maxRecord))), kgo.RecordDeliveryTimeout(timeout),
		kgo.RecordPartitioner(partitioner(topic)))...)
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
	s := &sender{cluster: c, client: client, result: &result, expired: expired, keys: map[string]bool{}}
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

// readProgress reads the offsets, the marks and the copies.
func (c Cluster) readProgress(ctx context.Context, client *kgo.Client, topic, group, replayer string) (*progress, error) {
	p := &progress{topic: topic, group: group, replayer: replayer, done: positions{}, copied: map[string]bool{}}
	if err := p.readOffsets(ctx, client); err != nil {
		return nil, err
	}
	marked := marks{}
	if _, err := c.read(ctx, topic, nil, marked.note); err != nil {
		return nil, err
	}
	p.marked = marked[group]
	for partition, before := range p.marked {
		p.done[partition] = max(p.done[partition], before)
	}
	_, err := c.read(ctx, replayer, nil, p.noteCopy)
	// Without the copies, only an interrupted replay is repeated.
	if errors.Is(err, ErrNoTopic) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return p, nil
	}
	return p, err
}
