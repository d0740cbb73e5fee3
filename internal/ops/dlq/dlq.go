// Package dlq lists the dead letters of bridges and of consumers, and replays those of consumers.
package dlq

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker/kafka/consumers"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
)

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
		if l, ok := consumers.Describe(r); ok {
			return visit(Letter(l))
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
	c, err := cluster(o)
	if err != nil {
		return err
	}
	return c.List(ctx, topic, func(l consumers.Letter) error { return visit(Letter(l)) }, each)
}

func header(r *kgo.Record, key string) string {
	value, _ := kafka.Header(r, key)
	return string(value)
}
