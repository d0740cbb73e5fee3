package consume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// header returns the value of a record's header, "" if there is none.
func header(r *kgo.Record, key string) string {
	for _, h := range r.Headers {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// number returns the value of a numeric header, 0 if there is none.
func number(r *kgo.Record, key string) int64 {
	n, _ := strconv.ParseInt(header(r, key), 10, 64)
	return n
}

// original returns a copy of a forwarded record with its original topic, partition, offset and timestamp.
func original(r *kgo.Record) *kgo.Record {
	o := *r
	if topic := header(r, subscribe.HeaderTopic); topic != "" { // a record that somebody wrote by hand has none
		o.Topic, o.Partition, o.Offset = topic, int32(number(r, subscribe.HeaderPartition)), number(r, subscribe.HeaderOffset)
		o.Timestamp = time.UnixMilli(number(r, subscribe.HeaderTimestamp))
	}
	return &o
}

// forward writes a record to the verdict's topic, and waits until all in-sync replicas have it.
func (c *Consumer) forward(ctx context.Context, r *kgo.Record, v *engine.Verdict) error {
	if c.letterTopic != nil && v.Topic == c.letterTopic.name {
		if err := c.letterTopic.prepare(ctx); err != nil {
			return err
		}
	}
	c.letters.RLock()
	err := c.produce(ctx, c.letter(r, v))
	c.letters.RUnlock()
	// Purging the topic from the client would end this error, but the brokers could then drop a record as a duplicate.
	if errors.Is(err, kerr.UnknownTopicID) {
		return fmt.Errorf("%w; if the topic was deleted and created again, start the consumer again", err)
	}
	if !errors.Is(err, kerr.MessageTooLarge) {
		return err
	}
	// The brokers reject a whole batch, so another record may be the one that is too large. This one is sent again alone.
	c.letters.Lock()
	defer c.letters.Unlock()
	err = c.produce(ctx, c.letter(r, v))
	if errors.Is(err, kerr.MessageTooLarge) && v.Topic == c.cfg.DeadLetters { // a retry needs the value
		letter := c.letter(r, v)
		letter.Value = nil
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: subscribe.HeaderOmitted, Value: []byte("true")})
		err = c.produce(ctx, letter)
	}
	return err
}

// letter returns the record that forward writes.
func (c *Consumer) letter(r *kgo.Record, v *engine.Verdict) *kgo.Record {
	// The client sets the current time. A retry's delay counts from it, and so does Kafka's retention.
	letter := &kgo.Record{Topic: v.Topic, Key: r.Key, Value: r.Value}
	// If the record was forwarded before, it has these headers already.
	letter.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return engine.IsOwnHeader(h.Key) })
	for _, h := range v.Headers(originOf(r)) {
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
	}
	return letter
}

func originOf(r *kgo.Record) engine.Origin {
	return engine.Origin{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Time: r.Timestamp}
}

// produce returns when the brokers have answered, or after 10 s. After an error the record may be written all the same.
func (c *Consumer) produce(ctx context.Context, r *kgo.Record) error {
	// While brokers lack replicas, the client tries forever. Failing keys would then hold all workers.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	answer := make(chan error, 1)
	c.send(ctx, r, func(_ *kgo.Record, err error) { answer <- err })
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
	}
	if len(answer) > 0 { // both were ready, and a record that is written must not be written again
		return <-answer
	}
	return context.Cause(ctx)
}
