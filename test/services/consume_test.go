package services

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// README.md lists the traps. Those that need no broker are tested in the package itself.

// Members come and go under load, with partitions that are paused most of the time. Nothing is lost, out of order, or handled
// twice, and no commit goes back, whichever way the group shares its partitions.
func TestMembersComeAndGo(t *testing.T) {
	for name, balancer := range map[string]kgo.Opt{
		"cooperative": kgo.Balancers(kgo.CooperativeStickyBalancer()), "eager": kgo.Balancers(kgo.RangeBalancer()), "server": kgo.ServerSideBalancer(),
	} {
		t.Run(name, func(t *testing.T) { membersComeAndGo(t, balancer) })
	}
}

func membersComeAndGo(t *testing.T, balancer kgo.Opt) {
	const records, keys = 6000, 50
	s := newStream(t, 4)
	handle := func(ctx context.Context, r *kgo.Record) error {
		select {
		case <-time.After(time.Duration(rand.IntN(5)) * time.Millisecond):
			s.note(r, keys)
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	cfg := consume.Config{MaxRecords: 100, Concurrency: 20}
	members := []*member{s.start(cfg, handle, balancer)}
	for i := range 10 {
		s.produce(i*records/10, (i+1)*records/10, keys)
		if len(members) < 3 {
			members = append(members, s.start(cfg, handle, balancer))
		} else {
			members[0].stop(t)
			members = members[1:]
		}
		for range 10 {
			<-time.After(30 * time.Millisecond)
			s.checkCommits()
		}
	}
	eventually(t, "all records are handled", func() bool { s.checkCommits(); n, _ := s.count(); return n == records })
	for _, m := range members {
		m.stop(t)
	}
	if _, duplicates := s.count(); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
}

// Rebalances of a group that reads nothing new leave its offset alone.
func TestIdlePartition(t *testing.T) {
	s := newStream(t, 1)
	for range 20 {
		m := s.start(consume.Config{CommitInterval: 10 * time.Millisecond}, func(context.Context, *kgo.Record) error { return nil })
		eventually(t, "the partition is assigned", func() bool { return len(m.Status()) > 0 })
		m.stop(t)
	}
	if at, _ := s.offset(); at != 0 {
		t.Errorf("committed %d, want 0, where the group began", at)
	}
}

// Offsets have gaps, of aborted transactions and of the markers that end each one.
func TestGapsInOffsets(t *testing.T) {
	s := newStream(t, 1)
	producer, err := kgo.NewClient(s.brokers, kgo.TransactionalID(s.name), kgo.DefaultProduceTopic(s.name))
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	for i := range 20 {
		if err := producer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		r := &kgo.Record{Key: []byte("0"), Value: []byte(strconv.Itoa(i / 2))}
		err := producer.ProduceSync(t.Context(), r).FirstErr()
		if err := errors.Join(err, producer.EndTransaction(t.Context(), kgo.TransactionEndTry(i%2 == 0))); err != nil {
			t.Fatal(err)
		}
	}
	m := s.start(consume.Config{CommitInterval: 10 * time.Millisecond}, func(_ context.Context, r *kgo.Record) error { s.note(r, 1); return nil })
	// After the last record come its marker, an aborted record, and another marker. If retention deletes these, the group has missed nothing.
	s.awaitCommit(s.name, 40)
	m.stop(t)
	if _, err := s.admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: s.name, At: 40}}.Offsets()); err != nil {
		t.Fatal(err)
	}
	s.produce(10, 11, 1)
	m = s.start(consume.Config{}, func(_ context.Context, r *kgo.Record) error { s.note(r, 1); return nil })
	eventually(t, "the next record is handled", func() bool { n, _ := s.count(); return n > 10 || len(m.result) > 0 })
	m.stop(t)
	if n, _ := s.count(); n != 11 {
		t.Errorf("%d records, want 11", n)
	}
}

// One record is stuck, and the later ones are finished. The commit says so, and the next member gets only the stuck one.
func TestOnlyFinishedWorkIsCommitted(t *testing.T) {
	s := newStream(t, 1)
	s.produce(0, 100, 100)
	m := s.start(consume.Config{CommitInterval: 10 * time.Millisecond}, func(_ context.Context, r *kgo.Record) error {
		if r.Offset == 50 {
			return subscribe.RetryAfter(10*time.Minute, errors.New("stuck"))
		}
		s.note(r, 100)
		return nil
	})
	eventually(t, "99 records are handled", func() bool { n, _ := s.count(); return n == 99 })
	status := m.Status()[0]
	eventually(t, "their handlers have returned, and the stuck one too", func() bool {
		status = m.Status()[0]
		return status.Frontier >= 50 && status.Highest == 99 && status.Waiting == 1 && status.Blocking != nil && status.Blocking.Error != ""
	})
	if b := status.Blocking; status.Frontier != 50 || b.Key != subscribe.KeyHash([]byte("50")) || b.Error != "stuck" {
		t.Errorf("status %+v, blocked by %+v", status, b)
	}
	if took := m.stop(t); took > 5*time.Second { // not the ten minutes
		t.Errorf("the stop took %v", took)
	}
	if at, metadata := s.offset(); at != 50 || metadata == "" {
		t.Errorf("committed %d %q, want 50", at, metadata)
	}
	m = s.start(consume.Config{}, func(_ context.Context, r *kgo.Record) error { s.note(r, 100); return nil })
	eventually(t, "the stuck record is handled", func() bool { n, _ := s.count(); return n == 100 })
	m.stop(t)
	if _, duplicates := s.count(); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
	if at, metadata := s.offset(); at != 100 || metadata != "" {
		t.Errorf("committed %d %q, want 100", at, metadata)
	}
}

// Handlers that are slower than the session timeout, and a full partition, do not cost the membership, not even while a rebalance waits.
func TestSlowHandlers(t *testing.T) {
	t.Parallel()
	s := newStream(t, 2)
	s.produce(0, 40, 4)
	handle := func(_ context.Context, r *kgo.Record) error {
		if r.Offset < 2 {
			<-time.After(8 * time.Second)
		}
		s.note(r, 4)
		return nil
	}
	cfg, timeout := consume.Config{MaxRecords: 8}, kgo.SessionTimeout(6*time.Second)
	m := s.start(cfg, handle, timeout)
	eventually(t, "a handler is running", func() bool { all := m.Status(); return len(all) > 0 && all[0].Unfinished > 0 })
	other := s.start(cfg, handle, timeout)
	eventually(t, "all records are handled", func() bool { n, _ := s.count(); return n == 40 })
	m.stop(t)
	other.stop(t)
	if _, duplicates := s.count(); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
}

// Brokers may accept less metadata than Kafka's default. Then it is shortened until they take it.
func TestSmallMetadata(t *testing.T) {
	t.Parallel()
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{Properties: map[string]string{"offset.metadata.max.bytes": "100"}})
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	s := newStreamOn(t, broker.Addr(), 1)
	s.produce(0, 1000, 1000)
	m := s.start(consume.Config{CommitInterval: 10 * time.Millisecond}, func(_ context.Context, r *kgo.Record) error {
		if r.Offset%2 == 1 {
			return subscribe.RetryAfter(time.Hour, errors.New("stuck"))
		}
		return nil
	})
	eventually(t, "offset 1 is committed with metadata", func() bool { at, metadata := s.offset(); return at == 1 && metadata != "" && len(metadata) <= 100 })
	m.stop(t)

	// Without an earlier commit, the last one has to find the limit itself.
	s = newStreamOn(t, broker.Addr(), 1)
	s.produce(0, 1000, 1000)
	var calls atomic.Int64
	m = s.start(consume.Config{CommitInterval: time.Hour}, func(_ context.Context, r *kgo.Record) error {
		calls.Add(1)
		if r.Offset%2 == 1 {
			return subscribe.RetryAfter(time.Hour, errors.New("stuck"))
		}
		return nil
	})
	eventually(t, "each record is tried", func() bool { return calls.Load() == 1000 })
	m.stop(t)
	if at, metadata := s.offset(); at != 1 || metadata == "" {
		t.Errorf("got offset %d and metadata %q, want offset 1 with metadata", at, metadata)
	}
}

// A record is given up only when its dead letter is written. What is too large for that topic leaves a reference.
func TestDeadLetterBeforeTheOffset(t *testing.T) {
	s := newStream(t, 1)
	s.produce(0, 10, 10)
	s.send("large", "7", incompressible())
	cfg := consume.Config{DeadLetters: s.name + ".dead", Attempts: 3, CommitInterval: 10 * time.Millisecond, MaxBackoff: 100 * time.Millisecond}
	s.create(cfg.DeadLetters, 1, map[string]*string{"max.message.bytes": new("1")})
	m := s.start(cfg, func(_ context.Context, r *kgo.Record) error {
		switch {
		case r.Offset == 5:
			return errors.New("always")
		case string(r.Key) == "large":
			return subscribe.Permanent(errors.New("never"))
		}
		return nil
	}, kgo.UnknownTopicRetries(0), kgo.MetadataMinAge(100*time.Millisecond))
	eventually(t, "the dead letter cannot be written", func() bool {
		status := m.Status()
		return len(status) > 0 && status[0].Blocking != nil && strings.Contains(status[0].Blocking.Error, "write to the dead letters")
	})
	s.awaitCommit(s.name, 5)
	_, err := s.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: small["max.message.bytes"]}}, cfg.DeadLetters)
	must(t, err)
	eventually(t, "all is committed", func() bool { at, _ := s.offset(); return at == 11 })
	m.stop(t)
	db := database{t: t}
	var got []string
	for _, r := range db.records(cfg.DeadLetters) {
		text := fmt.Sprintf("%s %d", r.Key, len(r.Value))
		for _, h := range r.Headers {
			if h.Key != subscribe.HeaderTimestamp { // TestRetryTopics checks it
				text += fmt.Sprintf(" %s=%s", h.Key, h.Value)
			}
		}
		got = append(got, strings.ReplaceAll(text, s.name, "T"))
	}
	slices.Sort(got)
	want := []string{
		"5 1 consume-topic=T consume-partition=0 consume-offset=5 consume-group=T consume-attempts=3 consume-error=always",
		"large 0 id=7 consume-topic=T consume-partition=0 consume-offset=10 consume-group=T consume-attempts=1 consume-error=never consume-omitted=true",
	}
	if !slices.Equal(got, want) {
		t.Errorf("dead letters\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// A broker that is away for a while ends nothing.
func TestConsumeThroughAnOutage(t *testing.T) {
	t.Parallel()
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	s := newStreamOn(t, broker.Addr(), 2)
	s.produce(0, 500, 10)
	m := s.start(consume.Config{}, func(_ context.Context, r *kgo.Record) error { s.note(r, 10); return nil })
	eventually(t, "the first half is handled", func() bool { n, _ := s.count(); return n == 500 })
	if err := broker.Kill(); err != nil {
		t.Fatal(err)
	}
	<-time.After(5 * time.Second)
	if err := broker.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.produce(500, 1000, 10)
	eventually(t, "the second half is handled", func() bool { n, _ := s.count(); return n == 1000 })
	// A broker that does not answer at all does not hold up the end.
	if err := syscall.Kill(broker.PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(broker.PID(), syscall.SIGCONT) }()
	start := time.Now()
	m.cancel()
	err = <-m.result
	if took := time.Since(start); took > 30*time.Second {
		t.Errorf("Run took %v to end", took)
	}
	t.Logf("after %v: %v", time.Since(start), err)
}
