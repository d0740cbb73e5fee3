package consumers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// A round is sent when it has this many letters or bytes.
const (
	roundLetters = 500
	roundBytes   = 256 << 10
)

// sender writes dead letters to the replay topic, in rounds. A round has at most one letter of each key, so that none overtakes one that fails.
type sender struct {
	client  *kgo.Client
	result  *broker.Replayed
	expired func(origin string)

	round  []*kgo.Record
	keys   map[string]bool // of round
	bytes  int             // of round
	singly bool            // the topic has rejected a round as too large, so each has one letter now
}

// send adds a letter to the round. If the letter has no value, send reads that from the original record.
func (s *sender) send(ctx context.Context, letter *kgo.Record) error {
	if header(letter, broker.LetterOmitted) != "" {
		original, err := fetch(ctx, s.client, originOf(letter))
		if err != nil {
			return err
		}
		// If the topic was created again, the offset has another record.
		if original == nil || !bytes.Equal(original.Key, letter.Key) || fmt.Sprint(original.Timestamp.UnixMilli()) != header(letter, broker.LetterTimestamp) {
			s.result.Expired++
			s.expired(originOf(letter).String())
			return nil
		}
		letter.Value = bytes.Clone(original.Value) // the original holds a whole fetch in memory
		letter.Headers = slices.DeleteFunc(letter.Headers, func(h kgo.RecordHeader) bool { return h.Key == broker.LetterOmitted })
	}
	size := len(letter.Key) + len(letter.Value)
	if s.singly || s.keys[string(letter.Key)] || len(s.round) == roundLetters || s.bytes+size > roundBytes {
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	s.round, s.keys[string(letter.Key)], s.bytes = append(s.round, letter), true, s.bytes+size
	return nil
}

// flush sends the round, and waits until the brokers have it.
func (s *sender) flush(ctx context.Context) error {
	round := s.round
	s.round, s.bytes = nil, 0
	clear(s.keys)
	for i, err := range s.produce(ctx, round...) {
		if errors.Is(err, kerr.MessageTooLarge) && len(round) > 1 { // the topic's limit is for a batch
			s.singly = true
			err = s.produce(ctx, round[i])[0]
		}
		switch {
		case errors.Is(err, kerr.MessageTooLarge):
			return hint.Errorf("raise max.message.bytes of that topic, or kafka.max_request if that is set, and replay again",
				"the dead letter from %s is too large for topic %q", originOf(round[i]), s.result.Topic)
		case err != nil:
			return fmt.Errorf("send the dead letter from %s to topic %q: %w", originOf(round[i]), s.result.Topic, err)
		}
	}
	return nil
}

// produce sends letters, counts those that are acknowledged, and returns the error of each.
func (s *sender) produce(ctx context.Context, letters ...*kgo.Record) []error {
	copies := make([]*kgo.Record, len(letters))
	for i, l := range letters {
		copies[i] = &kgo.Record{Topic: s.result.Topic, Key: l.Key, Value: l.Value, Headers: l.Headers}
	}
	errs := produceAll(ctx, s.client, copies)
	for _, err := range errs {
		if err == nil {
			s.result.Sent++
		}
	}
	return errs
}

// produceAll sends records, and returns the error of each. The client may still change one that has an error.
//
// ProduceSync would not do: after the client's context has ended, only Close fails the buffered records, so it could wait for ever.
func produceAll(ctx context.Context, client *kgo.Client, records []*kgo.Record) []error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the brokers have not answered for %s", timeout))
	defer cancel()
	answers, errs := make([]chan error, len(records)), make([]error, len(records))
	for i, record := range records {
		answers[i] = make(chan error, 1)
		client.Produce(ctx, record, func(_ *kgo.Record, err error) { answers[i] <- err })
	}
	for i, answer := range answers {
		select {
		case errs[i] = <-answer:
		case <-ctx.Done():
			errs[i] = context.Cause(ctx)
		}
	}
	return errs
}

// fetch returns the record at an origin, or nil if retention or compaction has deleted it.
func fetch(ctx context.Context, client *kgo.Client, from origin) (*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, _, err := kafkaclient.FindTopic(ctx, client, from.topic); errors.Is(err, kerr.UnknownTopicOrPartition) {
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
