package dlq

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
)

// Replayed is the result of a replay.
type Replayed struct {
	Topic   string   // the group's replay topic
	Sent    int      // dead letters that the brokers have acknowledged
	Earlier int      // dead letters that were skipped, because an earlier replay has sent them
	Expired []string // origins of dead letters without a value, whose original record Kafka has deleted
}

// maxRecord is the client's limit for one record. It is high, so that the topic's max.message.bytes decides.
const maxRecord = 64 << 20

// Replay sends a consumer group's dead letters from topic to GROUP.replay, which only that group reads. In the original topic all
// other groups would get them again, and compaction would keep the old value of a key.
//
// Dead letters are sorted in memory by their original offsets, because retry topics may have reordered them. At the end, Replay commits its
// progress as the consumer group GROUP.replay. After an error nothing is committed, so the next replay may send duplicates.
func Replay(ctx context.Context, o wiring.Options, topic, group string) (Replayed, error) {
	result := Replayed{Topic: group + ".replay"}
	opts, err := o.KafkaClient()
	if err != nil {
		return result, err
	}
	client, err := kafka.NewClient(ctx, append(opts, kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(maxRecord), kgo.RecordDeliveryTimeout(timeout),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.KeepControlRecords())...)
	if err != nil {
		return result, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	var committed kadm.OffsetResponses
	asking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = kafka.Retry(asking, func() (err error) { // kadm does not wait for a coordinator that is being elected
		committed, err = admin.FetchOffsets(asking, result.Topic)
		return cmp.Or(err, committed.Error())
	})
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return result, fmt.Errorf("read the progress of earlier replays, the offsets of group %q: %w", result.Topic, err)
	}
	var letters []*kgo.Record
	err = read(ctx, o, topic, func(r *kgo.Record) error {
		switch done, _ := committed.Lookup(topic, r.Partition); {
		case header(r, "consume-group") != group:
		case r.Offset < done.At:
			result.Earlier++
		default:
			letters = append(letters, r)
		}
		return nil
	})
	if err == nil && len(letters)+result.Earlier == 0 {
		err = hint.Errorf("`walferry dlq list "+topic+"` shows whose they are. Those of the bridge cannot be replayed: INSERT a correct row instead",
			"topic %q has no dead letter of consumer group %q", topic, group)
	}
	if err != nil || len(letters) == 0 {
		return result, err
	}
	if _, err := kafka.EnsureTopic(ctx, client, kafka.NewTopic{Name: result.Topic, PartitionsFrom: topic}, o.SinkConfig().Create); err != nil {
		return result, err
	}
	slices.SortStableFunc(letters, func(a, b *kgo.Record) int { return originOf(a).compare(originOf(b)) })
	progress := kadm.Offsets{}
	for _, letter := range letters { // one at a time, so that none overtakes one that fails
		if err := result.send(ctx, client, letter); err != nil {
			return result, kafka.WithCause(ctx, err)
		}
		progress.AddOffset(topic, letter.Partition, letter.Offset+1, -1) // keeps the highest
	}
	if err := admin.CommitAllOffsets(ctx, result.Topic, progress); err != nil {
		return result, fmt.Errorf("all dead letters are sent, but the next replay will repeat them: commit offsets of group %q: %w", result.Topic, err)
	}
	return result, nil
}

// send writes one dead letter to the replay topic, and counts it.
func (r *Replayed) send(ctx context.Context, client *kgo.Client, letter *kgo.Record) error {
	const omitted = "consume-omitted"
	from, record := originOf(letter), &kgo.Record{Topic: r.Topic, Key: letter.Key, Value: letter.Value, Headers: letter.Headers}
	if header(letter, omitted) != "" {
		original, err := fetch(ctx, client, from)
		if err != nil {
			return err
		}
		// If the topic was created again, the offset has another record.
		if original == nil || !bytes.Equal(original.Key, letter.Key) || fmt.Sprint(original.Timestamp.UnixMilli()) != header(letter, "consume-timestamp") {
			r.Expired = append(r.Expired, from.String())
			return nil
		}
		record.Value = original.Value
		record.Headers = slices.DeleteFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == omitted })
	}
	switch err := client.ProduceSync(ctx, record).FirstErr(); {
	case errors.Is(err, kerr.MessageTooLarge):
		return hint.Errorf("raise max.message.bytes of that topic, and replay again", "the dead letter from %s is too large for topic %q", from, r.Topic)
	case err != nil:
		return fmt.Errorf("send the dead letter from %s to topic %q: %w", from, r.Topic, err)
	}
	r.Sent++
	return nil
}

// fetch returns the record at an origin, or nil if retention or compaction has deleted it.
func fetch(ctx context.Context, client *kgo.Client, from origin) (*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, _, err := kafka.FindTopic(ctx, client, from.topic); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, nil
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{from.topic: {from.partition: kgo.NewOffset().At(from.offset)}})
	defer client.PurgeTopicsFromConsuming(from.topic)
	for {
		fetches := client.PollRecords(ctx, 1)
		switch records, err := fetches.Records(), fetches.Err(); {
		case errors.Is(err, kerr.OffsetOutOfRange), len(records) > 0 && records[0].Offset != from.offset:
			return nil, nil
		case err != nil:
			return nil, fmt.Errorf("read the value of a dead letter from %s: %w", from, err)
		case len(records) > 0:
			return records[0], nil
		}
	}
}
