package consumers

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
	cluster Cluster
	client  *kgo.Client
	result  *broker.Replayed
	expired func(broker.Letter)

	round  []*kgo.Record
	keys   map[string]bool // of round
	bytes  int             // of round
	singly bool            // the topic has rejected a round as too large, so each has one letter now
}

// send adds a letter to the round. If the letter has no value, send reads that from the original record.
func (s *sender) send(ctx context.Context, letter *kgo.Record) error {
	if header(letter, broker.LetterOmitted) != "" {
		original, err := s.fetch(ctx, originOf(letter))
		if err != nil {
			return err
		}
		// If the topic was created again, the offset has another record.
		if original == nil || !bytes.Equal(original.Key, letter.Key) || fmt.Sprint(original.Timestamp.UnixMilli()) != header(letter, broker.LetterTimestamp) {
			s.result.Expired++
			s.expired(describe(letter))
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

// mayExist reports whether the partition of an origin still has its offset.
func (s *sender) mayExist(ctx context.Context, at origin) (bool, error) {
	admin := kadm.NewClient(s.client)
	var start, end kadm.ListedOffsets
	err := kafkaclient.Retry(ctx, func() (err error) {
		if start, err = admin.ListStartOffsets(ctx, at.topic); err == nil {
			end, err = admin.ListEndOffsets(ctx, at.topic)
		}
		return cmp.Or(err, start[at.topic][at.partition].Err, end[at.topic][at.partition].Err)
	})
	return start[at.topic][at.partition].Offset <= at.offset && at.offset < end[at.topic][at.partition].Offset, err
}

// fetch returns the record at an origin, or nil if retention or compaction has deleted it.
func (s *sender) fetch(ctx context.Context, from origin) (*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, _, err := kafkaclient.FindTopic(ctx, s.client, from.topic); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, nil
	}
	switch mayExist, err := s.mayExist(ctx, from); {
	case err != nil:
		return nil, fmt.Errorf("look for the value of a dead letter from %s: %w", from, err)
	case !mayExist:
		return nil, nil
	}

	// Each value gets a client of its own, because one that has met a missing offset may not fetch again.
	client, err := kafkaclient.NewClient(ctx, append(slices.Clone(s.cluster.Client),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{from.topic: {from.partition: kgo.NewOffset().At(from.offset)}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.KeepControlRecords())...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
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
