package services

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/commands/dlq"
)

// writeLetters writes dead letters of a group, for the first records of the stream. They take the keys in turn, or all have the same.
func (s *stream) writeLetters(topic, group string, letters int, keys ...string) {
	s.t.Helper()
	records := make([]*kgo.Record, letters)
	for i := range records {
		number := []byte(strconv.Itoa(i))
		records[i] = &kgo.Record{Topic: topic, Key: []byte("k"), Value: number, Headers: []kgo.RecordHeader{
			{Key: subscribe.HeaderGroup, Value: []byte(group)},
			{Key: subscribe.HeaderTopic, Value: []byte(s.name)},
			{Key: subscribe.HeaderOffset, Value: number},
		}}
		if len(keys) > 0 {
			records[i].Key = []byte(keys[i%len(keys)])
		}
	}
	must(s.t, s.client.ProduceSync(s.t.Context(), records...).FirstErr())
}

// expireReplayOffsets does what Kafka does after offsets.retention.minutes.
func (s *stream) expireReplayOffsets(group string) {
	s.t.Helper()
	_, err := s.admin.DeleteGroup(s.t.Context(), group+".replay")
	must(s.t, err)
}

// end returns the sum of the end offsets of a topic.
func (s *stream) end(topic string) (sum int64) {
	s.t.Helper()
	eventually(s.t, "the end of "+topic, func() bool {
		ends, err := s.admin.ListEndOffsets(s.t.Context(), topic)
		sum = 0
		ends.Each(func(end kadm.ListedOffset) { sum += end.Offset })
		return err == nil && ends.Error() == nil
	})
	return sum
}

// replays requires the counts of a replay.
func (s *stream) replays(topic, group string, sent, earlier int) {
	s.t.Helper()
	result, err := dlq.Replay(s.t.Context(), s.options(), topic, group, func(dlq.Letter) {})
	must(s.t, err)
	equal(s.t, "sent, earlier and deleted letters", fmt.Sprint(result.Sent, result.Earlier, result.Deleted), fmt.Sprint(sent, earlier, 0))
}

// Two groups share a topic with several partitions. The replay topic loses its records too, as after a week.
func TestKafkaReplayOutlastsItsOffsets(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead, other := s.name+".dead", s.name+"-other"
	keys := strings.Fields("a b c d e f g h")
	aWeekPasses := func() {
		s.expireReplayOffsets(s.name)
		ends, err := s.admin.ListEndOffsets(t.Context(), s.name+".replay")
		must(t, err)
		_, err = s.admin.DeleteRecords(t.Context(), ends.Offsets())
		must(t, err)
	}
	s.create(dead, 3, nil)
	s.writeLetters(dead, other, 8, keys...)
	s.writeLetters(dead, s.name, 20, keys...)
	s.replays(dead, s.name, 20, 0)
	aWeekPasses()
	end := s.end(dead)
	s.replays(dead, s.name, 0, 20)
	equal(t, "the end after a replay of nothing", s.end(dead), end)

	s.writeLetters(dead, s.name, 2, keys...)
	s.replays(dead, s.name, 2, 20)
	aWeekPasses()
	equal(t, "listed letters of the other group", len(s.letters(dead)), 8)
	s.replays(dead, other, 8, 0)
	s.replays(dead, s.name, 0, 22)
	equal(t, "listed letters", len(s.letters(dead)), 0)
}

// Another group reads the dead letters, for example to send alerts. Its handler gets no mark.
func TestKafkaReplayMarksAreSkipped(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	s.writeLetters(s.name, s.name+"-billing", 3)
	s.replays(s.name, s.name+"-billing", 3, 0)
	var calls atomic.Int64
	defer s.start(consume.Config{}, func(context.Context, *kgo.Record) error { calls.Add(1); return nil }).stop(t)
	s.awaitCommit(s.name, 4)
	equal(t, "calls of the handler", calls.Load(), 3)
}

// The steps of the package consume/kafka, for copies that were deleted before the group had read them.
func TestKafkaReplayFromTheBeginning(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead := s.name + ".dead"
	s.createKnown(dead, nil)
	s.writeLetters(dead, s.name, 3)
	s.replays(dead, s.name, 3, 0)
	s.expireReplayOffsets(s.name)
	_, err := s.admin.DeleteTopic(t.Context(), s.name+".replay")
	must(t, err)
	eventually(t, "the topic is gone", func() bool {
		topics, err := s.admin.ListTopics(t.Context())
		return err == nil && !topics.Has(s.name+".replay")
	})
	mark := &kgo.Record{Topic: dead, Key: []byte("walferry-replayed:" + s.name), Value: []byte("0")}
	must(t, s.client.ProduceSync(t.Context(), mark).FirstErr())
	s.replays(dead, s.name, 3, 0)
	s.replays(dead, s.name, 0, 3)
}

// Releases up to 0.10.0 know only the offsets of the group GROUP.replay.
func TestKafkaReplaySharesItsOffsets(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead, replayer := s.name+".dead", s.name+".replay"
	s.create(dead, 1, nil)
	s.writeLetters(dead, s.name, 5)
	eventually(t, "the commit of a release", func() bool {
		return s.admin.CommitAllOffsets(t.Context(), replayer, kadm.OffsetsList{{Topic: dead, At: 5}}.Offsets()) == nil
	})
	s.replays(dead, s.name, 0, 5)
	s.expireReplayOffsets(s.name)
	s.writeLetters(dead, s.name, 1)
	s.replays(dead, s.name, 1, 5)
	committed, err := s.admin.FetchOffsets(t.Context(), replayer)
	must(t, err)
	equal(t, "the offset for a release", committed[dead][0].At, s.end(dead))
}

// The offsets of a new topic begin again, and must not pass for those that were replayed.
func TestKafkaReplayFromANewTopic(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	dead := s.name + ".dead"
	for range 2 {
		s.createKnown(dead, nil)
		s.writeLetters(dead, s.name, 3)
		s.replays(dead, s.name, 3, 0)
		_, err := s.admin.DeleteTopic(t.Context(), dead)
		must(t, err)
		s.client.PurgeTopicsFromClient(dead)
	}
}

func TestKafkaReplayIsKilled(t *testing.T) {
	t.Parallel()
	const letters = 3000 // of one key, so each needs a request
	s := newStream(t, 1)
	addrs, err := kafka()
	must(t, err)
	dead, copies := s.name+".dead", s.name+".replay"
	s.create(dead, 1, nil)
	s.create(copies, 1, nil)
	s.writeLetters(dead, s.name, letters)
	for range 2 {
		before := s.end(copies)
		replay := startDLQ(t, address{Broker: "kafka", URL: addrs}, "replay", dead, "--group", s.name)
		eventually(t, "some letters are sent", func() bool { return s.end(copies) > before })
		must(t, replay.Cmd.Process.Kill())
		replay.Wait()
	}
	equal(t, "listed letters after the kills", len(s.letters(dead)), letters)
	result, err := dlq.Replay(t.Context(), s.options(), dead, s.name, func(dlq.Letter) {})
	must(t, err)
	equal(t, "sent and earlier letters", result.Sent+result.Earlier, letters)
	records := (&database{t: t}).records(copies)
	equal(t, "replayed letters", len(records), letters)
	for i, r := range records {
		if string(r.Value) != strconv.Itoa(i) {
			t.Fatalf("got letter %s at offset %d", r.Value, i)
		}
	}
}
