package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

// stream is a topic, and a group that reads it.
type stream struct {
	t       testing.TB
	name    string // of both
	brokers kgo.Opt
	client  *kgo.Client
	admin   *kadm.Client
	mu      sync.Mutex
	handled map[string]int // partition/offset: how often
	last    map[string]int // by key: the number of the last record
	commits map[int32]int64
}

func newStream(t testing.TB, partitions int32) *stream {
	t.Helper()
	addrs, err := kafka()
	if err != nil {
		t.Fatal(err)
	}
	return newStreamOn(t, addrs, partitions)
}

func newStreamOn(t testing.TB, addrs string, partitions int32) *stream {
	t.Helper()
	s := &stream{t: t, name: fmt.Sprintf("c%d", time.Now().UnixNano()), handled: map[string]int{}, last: map[string]int{}, commits: map[int32]int64{}}
	s.brokers = kgo.SeedBrokers(strings.Split(addrs, ",")...)
	var err error
	if s.client, err = kgo.NewClient(s.brokers, kgo.ProducerLinger(0), kgo.UnknownTopicRetries(100)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	s.admin = kadm.NewClient(s.client)
	s.create(s.name, partitions, nil)
	return s
}

func (s *stream) create(topic string, partitions int32, configs map[string]*string) {
	s.t.Helper()
	if _, err := s.admin.CreateTopic(s.t.Context(), partitions, 1, configs, topic); err != nil {
		s.t.Fatal(err)
	}
}

// produce writes records with the values from..to-1, and the value modulo keys as key.
func (s *stream) produce(from, to, keys int) {
	s.t.Helper()
	records := make([]*kgo.Record, 0, to-from)
	for i := from; i < to; i++ {
		records = append(records, &kgo.Record{Topic: s.name, Key: []byte(strconv.Itoa(i % keys)), Value: []byte(strconv.Itoa(i))})
	}
	if err := s.client.ProduceSync(s.t.Context(), records...).FirstErr(); err != nil {
		s.t.Fatal(err)
	}
}

// note remembers a record as handled, and fails if its key goes back to a record that was never handled, or skips one.
func (s *stream) note(r *kgo.Record, keys int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	number, _ := strconv.Atoi(string(r.Value))
	if last, ok := s.last[string(r.Key)]; ok && number > last+keys || !ok && number >= keys {
		s.t.Errorf("key %s: record %d after %d", r.Key, number, last)
	}
	s.last[string(r.Key)] = max(s.last[string(r.Key)], number)
	s.handled[fmt.Sprint(r.Partition, "/", r.Offset)]++
}

func (s *stream) count() (records, duplicates int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := range maps.Values(s.handled) {
		records, duplicates = records+1, duplicates+n-1
	}
	return records, duplicates
}

// member is a running consumer.
type member struct {
	*consume.Consumer
	cancel context.CancelFunc
	result chan error
}

func (s *stream) start(cfg consume.Config, handle consume.Handler, opts ...kgo.Opt) *member {
	s.t.Helper()
	return s.run(consume.New(s.config(cfg), handle, append([]kgo.Opt{s.brokers, kgo.HeartbeatInterval(100 * time.Millisecond)}, opts...)...))
}

// config fills in what a test has left open.
func (s *stream) config(cfg consume.Config) consume.Config {
	cfg.Group, cfg.Log = cmp.Or(cfg.Group, s.name), cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Topics == nil {
		cfg.Topics = []string{s.name}
	}
	return cfg
}

func (s *stream) run(c *consume.Consumer, err error) *member {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	m := &member{c, cancel, make(chan error, 1)}
	go func() { m.result <- c.Run(ctx) }()
	return m
}

// stop returns how long Run took to end.
func (m *member) stop(t testing.TB) time.Duration {
	t.Helper()
	start := time.Now()
	m.cancel()
	select {
	case err := <-m.result:
		if err != nil {
			t.Errorf("Run: %v", err)
		}
	case <-time.After(patience):
		t.Fatal("Run does not end")
	}
	return time.Since(start)
}

func eventually(t testing.TB, what string, check func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !check(); <-time.After(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not reached: %s", what)
		}
	}
}

func (s *stream) offsets() kadm.OffsetResponses {
	s.t.Helper()
	offsets, err := s.admin.FetchOffsets(s.t.Context(), s.name)
	if err != nil && !errors.Is(err, kerr.CoordinatorNotAvailable) { // a new broker has none before the first group
		s.t.Fatal(err)
	}
	return offsets
}

// offset returns what the group has committed for partition 0, and the metadata.
func (s *stream) offset() (int64, string) {
	s.t.Helper()
	o, ok := s.offsets().Lookup(s.name, 0)
	if !ok {
		return -1, ""
	}
	return o.At, o.Metadata
}

// checkCommits fails if a committed offset has gone back since the last call.
func (s *stream) checkCommits() {
	s.t.Helper()
	s.offsets().Each(func(o kadm.OffsetResponse) {
		if before := s.commits[o.Partition]; o.At < before {
			s.t.Errorf("partition %d: the commit went from %d back to %d", o.Partition, before, o.At)
		}
		s.commits[o.Partition] = o.At
	})
}
