// Package consumers lists and replays the dead letters of Kafka consumers.
package consumers

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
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

// List visits the consumers' dead letters in a topic, in the order of each partition.
func (c Cluster) List(ctx context.Context, topic string, visit func(broker.Letter) error) (deleted int64, err error) {
	return c.read(ctx, topic, nil, func(r *kgo.Record) error {
		if group := header(r, broker.LetterGroup); group != "" {
			return visit(broker.Letter{
				Time: r.Timestamp.UTC(), By: group, Origin: originOf(r).String(), ID: header(r, event.HeaderID), Reason: header(r, broker.LetterError),
			})
		}
		return nil
	})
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
