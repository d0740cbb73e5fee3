// Package dlq lists the dead letters of bridges and of consumers, and replays those of consumers.
//
// Consumers write their dead letters with the package consume, which defines the headers consume-*. The main module must not import it, so
// test/services checks that both sides agree.
package dlq

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
)

// timeout limits each wait for the brokers.
const timeout = time.Minute

// Letter describes a dead letter, without its key and payload.
type Letter struct {
	Time   time.Time `json:"time"`   // when it became a dead letter
	By     string    `json:"by"`     // the consumer group, or the bridge's database
	Origin string    `json:"origin"` // topic/partition@offset, or the table or prefix with the position in the WAL
	ID     string    `json:"id"`     // the event's ID, empty if it has none
	Reason string    `json:"reason"`
}

// List visits the dead letters of a topic, in the order of each partition. A missing topic is an error, except for kafka.dead_letter_topic:
// the bridge creates that for its first dead letter. Of that topic, List leaves out what `walferry dlq retry` has closed.
func List(ctx context.Context, o wiring.Options, topic string, visit func(Letter) error) error {
	each := func(r *kgo.Record) error {
		if group := header(r, "consume-group"); group != "" {
			return visit(Letter{r.Timestamp.UTC(), group, originOf(r).String(), header(r, event.HeaderID), header(r, "consume-error")})
		}
		part := header(r, "walferry-part") // a bridge splits a large dead letter into several records
		if header(r, "walferry-reason") == "" || part != "" && !strings.HasPrefix(part, "1/") {
			return nil
		}
		from := header(r, "walferry-where") + " " + header(r, "walferry-position")
		return visit(Letter{r.Timestamp.UTC(), header(r, "walferry-database"), from, header(r, "walferry-id"), header(r, "walferry-reason")})
	}
	if topic == o.Kafka.DeadLetterTopic {
		return deadletter.Scan(ctx, &o, func(*kgo.Record) bool { return true }, each)
	}
	return read(ctx, o, topic, each)
}

// read visits the committed records of a topic, up to its current end.
func read(ctx context.Context, o wiring.Options, topic string, visit func(*kgo.Record) error) error {
	opts, err := o.KafkaClient()
	if err != nil {
		return err
	}
	reader, err := kafka.NewReader(ctx, opts, kafka.ReaderOptions{Timeout: timeout})
	if err != nil {
		return err
	}
	defer reader.Close()
	switch partitions, err := reader.Partitions(ctx, topic); {
	case err != nil, partitions == 0 && topic == o.Kafka.DeadLetterTopic:
		return err
	case partitions == 0:
		return fmt.Errorf("topic %q does not exist: name the topic that the consumer has in Config.DeadLetters", topic)
	}
	return reader.Read(ctx, []string{topic}, time.Time{}, visit, func(int64, int64) {})
}

func header(r *kgo.Record, key string) string {
	value, _ := kafka.Header(r, key)
	return string(value)
}

// origin is where a consumer first read the record that became a dead letter.
type origin struct {
	topic     string
	partition int32
	offset    int64
}

func originOf(r *kgo.Record) origin {
	partition, _ := strconv.ParseInt(header(r, "consume-partition"), 10, 32)
	offset, _ := strconv.ParseInt(header(r, "consume-offset"), 10, 64)
	return origin{header(r, "consume-topic"), int32(partition), offset}
}

func (o origin) String() string { return fmt.Sprintf("%s/%d@%d", o.topic, o.partition, o.offset) }

func (o origin) compare(other origin) int {
	return cmp.Or(cmp.Compare(o.topic, other.topic), cmp.Compare(o.partition, other.partition), cmp.Compare(o.offset, other.offset))
}
