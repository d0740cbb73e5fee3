package services

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/commands/dlq"
)

var atEnd = kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())

// tally is a handler that counts.
type tally struct{ atomic.Int64 }

func (n *tally) handle(context.Context, *kgo.Record) error { n.Add(1); return nil }

func (m *member) awaitReady(t *testing.T) {
	t.Helper()
	eventually(t, "the consumer is ready", func() bool { return m.Ready() == nil })
}

// drain waits until the group has committed the end of each partition of the topics.
func (s *stream) drain(topics ...string) {
	s.t.Helper()
	eventually(s.t, "all records are committed", func() bool {
		ends, err := s.admin.ListEndOffsets(s.t.Context(), topics...)
		commits, all := s.offsets(), err == nil
		ends.Each(func(end kadm.ListedOffset) {
			commit, ok := commits.Lookup(end.Topic, end.Partition)
			all = all && ok && commit.At == end.Offset
		})
		return all
	})
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Records that arrive while a group is stopped are handled, also in partitions that it has never had a record of. Older ones are not.
func TestStartAtTheEnd(t *testing.T) {
	t.Parallel()
	for name, balancer := range map[string]kgo.Opt{"classic": kgo.Balancers(kgo.CooperativeStickyBalancer()), "server": kgo.ServerSideBalancer()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, n := newStream(t, 6), new(tally)
			s.produce(0, 30, 30)
			rare := consume.Config{CommitInterval: time.Hour}
			a, b := s.start(rare, n.handle, atEnd, balancer), s.start(rare, n.handle, atEnd, balancer)
			eventually(t, "a partition is assigned", func() bool { return len(a.Status())+len(b.Status()) > 0 })
			equal(t, "commits that a crash would find", len(s.offsets()[s.name]), 6)
			a.stop(t)
			b.stop(t)
			s.produce(30, 90, 60)
			defer s.start(consume.Config{}, n.handle, atEnd, balancer).stop(t)
			s.drain(s.name)
			equal(t, "handled", n.Load(), 60)
		})
	}
}

func TestStartOfEachKind(t *testing.T) {
	t.Parallel()
	base := time.Now().Add(-time.Hour)
	choose := kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		for _, partitions := range all {
			partitions[0] = kgo.NewOffset().AtEnd()
		}
		return all, nil
	})
	from := kgo.ConsumeStartOffset
	for name, c := range map[string]struct {
		opt  kgo.Opt
		want int64
	}{
		"exact":          {from(kgo.NewOffset().At(4)), 6},
		"too high":       {from(kgo.NewOffset().At(40)), 0},
		"before the end": {from(kgo.NewOffset().AtEnd().Relative(-3)), 3},
		"after a time":   {from(kgo.NewOffset().AfterMilli(base.Add(8 * time.Minute).UnixMilli())), 2},
		"after now":      {from(kgo.NewOffset().AfterMilli(time.Now().UnixMilli())), 0},
		"lookback":       {from(kgo.LookbackOffset(3 * time.Minute)), 4},
		"own function":   {choose, 0},
	} {
		s, n := newStream(t, 1), new(tally)
		for i := range time.Duration(10) {
			must(t, s.client.ProduceSync(t.Context(), &kgo.Record{Topic: s.name, Timestamp: base.Add(i * time.Minute)}).FirstErr())
		}
		m := s.start(consume.Config{CommitInterval: 10 * time.Millisecond}, n.handle, c.opt)
		s.drain(s.name)
		m.stop(t)
		equal(t, name, n.Load(), c.want)
	}
}

// A topic and a partition that are younger than the consumer are found soon, and read from their first record.
func TestStartOfLaterTopicsAndPartitions(t *testing.T) {
	t.Parallel()
	s, n := newStream(t, 1), new(tally)
	topic := s.name + ".later"
	m := s.start(consume.Config{Topics: []string{topic}}, n.handle, atEnd)
	defer m.stop(t)
	m.awaitNotReady(t, "does not exist")
	for partition := range int32(2) {
		if partition == 0 {
			s.create(topic, 1, nil)
		} else {
			_, err := s.admin.CreatePartitions(t.Context(), 1, topic)
			must(t, err)
		}
		eventually(t, "the partition takes a record", func() bool {
			client, err := kgo.NewClient(s.brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()))
			must(t, err)
			defer client.Close()
			return client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: partition}).FirstErr() == nil
		})
		eventually(t, "its first record is handled", func() bool { return n.Load() == int64(partition)+1 })
	}
}

// Dead letters that are replayed while the group is stopped are handled, also one that is larger than Kafka's default allows.
func TestStartOfReplayedLetters(t *testing.T) {
	t.Parallel()
	s, n := newStream(t, 1), new(tally)
	cfg := consume.Config{Topics: []string{s.name, s.name + ".large"}, DeadLetters: s.name + ".dead", CommitInterval: 10 * time.Millisecond}
	s.create(cfg.DeadLetters, 1, nil)
	s.create(cfg.Topics[1], 1, map[string]*string{"max.message.bytes": new("3000100")})
	m := s.start(cfg, func(context.Context, *kgo.Record) error { return subscribe.Permanent(errors.New("a bug")) }, atEnd)
	s.drain(cfg.Topics...)
	s.produce(0, 4, 4)
	large := &kgo.Record{Topic: cfg.Topics[1], Value: make([]byte, 3_000_000)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(large.Value)
	client, err := kgo.NewClient(s.brokers, kgo.ProducerBatchMaxBytes(4<<20))
	must(t, err)
	defer client.Close()
	must(t, client.ProduceSync(t.Context(), large).FirstErr())
	s.drain(cfg.Topics...)
	m.stop(t)
	_, err = dlq.Replay(t.Context(), s.options(), cfg.DeadLetters, s.name, func(dlq.Letter) {})
	must(t, err)
	defer s.start(cfg, n.handle, atEnd).stop(t)
	s.drain(s.name + ".replay")
	equal(t, "handled", n.Load(), 5)
}

// Run tells an offset beyond the end from deleted records. It notices those even if the group has never had a record of the partition.
func TestStartOutOfRange(t *testing.T) {
	t.Parallel()
	s, n := newStream(t, 1), new(tally)
	m := s.start(consume.Config{}, n.handle)
	m.awaitReady(t)
	m.stop(t)
	s.produce(0, 10, 1)
	_, err := s.admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: s.name, At: 5}}.Offsets())
	must(t, err)
	s.start(consume.Config{}, n.handle).awaitEnd(t, "deleted before it was handled")
	must(t, s.admin.CommitAllOffsets(t.Context(), s.name, kadm.OffsetsList{{Topic: s.name, At: 99, LeaderEpoch: -1}}.Offsets()))
	s.start(consume.Config{}, n.handle).awaitEnd(t, "beyond the end")
}
