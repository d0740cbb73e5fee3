package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
)

// checker decides which errors of the client end Run. Only the goroutine that polls uses it.
type checker struct {
	group   string
	log     *engine.Journal
	beyond  func(context.Context, place) bool
	backoff func(failures int) time.Duration // how long the client waits before it fetches a failing partition again
	absent  map[place]period                 // partitions for which the brokers say UNKNOWN_TOPIC_ID
}

type period struct {
	first, last time.Time
	answers     int // also those of earlier periods
}

// check returns an error that will not go away by itself. The client tries again after all others.
func (c *checker) check(ctx context.Context, fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		if ctx.Err() != nil {
			return nil
		}
		var session *kgo.ErrGroupSession // after such an error the client joins again
		var loss *kgo.ErrDataLoss        // only if the user's options say how to continue
		var answer *kerr.Error
		known := errors.As(e.Err, &answer)
		switch {
		case errors.Is(e.Err, kerr.OffsetOutOfRange) && c.beyond(ctx, place{e.Topic, e.Partition}):
			return fmt.Errorf("consume: topic %s, partition %d: the offset of group %s is beyond the end of the partition: %w; somebody has set it, "+
				"or Kafka has lost records: set another offset for the group (kafka-consumer-groups.sh --reset-offsets), and start again",
				e.Topic, e.Partition, c.group, e.Err)
		case errors.Is(e.Err, kerr.OffsetOutOfRange):
			return fmt.Errorf("consume: topic %s, partition %d: the next record of group %s was deleted before it was handled: %w; "+
				"check what is missing, then set another offset for the group (kafka-consumer-groups.sh --reset-offsets), and start again",
				e.Topic, e.Partition, c.group, e.Err)
		case errors.Is(e.Err, kerr.UnknownTopicID) && c.created(place{e.Topic, e.Partition}, time.Now()):
			return fmt.Errorf("consume: topic %s was deleted and created again: start again to read the new one: %w", e.Topic, e.Err)
		case errors.Is(e.Err, kerr.FencedInstanceID):
			return fmt.Errorf("consume: another process of group %s has the same kgo.InstanceID, and has taken the partitions: %w", c.group, e.Err)
		case isThrottled(e.Err): // the client connects again
		case errors.Is(e.Err, kgo.ErrClientClosed),
			errors.Is(e.Err, kerr.GroupAuthorizationFailed), errors.Is(e.Err, kerr.TopicAuthorizationFailed), errors.Is(e.Err, kerr.SaslAuthenticationFailed),
			known && !answer.Retriable && !errors.As(e.Err, &session) && !errors.As(e.Err, &loss):
			return fmt.Errorf("consume: topic %q, partition %d: %w", e.Topic, e.Partition, e.Err)
		case known && answer.Retriable: // leaders move, topics do not exist yet
		default:
			c.log.Event(ctx, slog.LevelWarn, "consume: Kafka's client reports an error and tries again", "topic", e.Topic, "partition", e.Partition, "error", e.Err)
		}
	}
	return nil
}

// created says that a topic has had another ID for 15 seconds. Brokers that have not heard of a new topic yet say the same for a moment.
func (c *checker) created(at place, now time.Time) bool {
	p := c.absent[at]
	p.answers++
	if hasRecovered := now.Sub(p.last) > 5*time.Second+c.backoff(p.answers); hasRecovered {
		p.first = now
	}
	p.last = now
	c.absent[at] = p
	return now.Sub(p.first) > 15*time.Second
}
