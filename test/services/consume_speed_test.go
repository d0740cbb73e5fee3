//go:build speed

package services

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
)

// The speed of consume beside franz-go alone. `make test-all PART=speed` runs it.

const rounds = 7

// fill writes n records of 100 bytes, with so many keys.
func (s *stream) fill(n, keys int) {
	s.t.Helper()
	random := rand.New(rand.NewPCG(1, 1))
	for i := range n {
		value := fmt.Appendf(nil, `{"order": %d, "customer": "%016x%016x", "total": "%d.50", "currency": "EUR"}`, i, random.Uint64(), random.Uint64(), random.IntN(1000))
		r := &kgo.Record{Topic: s.name, Key: []byte(strconv.Itoa(i % keys)), Value: value}
		s.client.Produce(s.t.Context(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				s.t.Error(err)
			}
		})
	}
	if err := s.client.Flush(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// meter measures records per second, from the first handled record to the last of n.
type meter struct {
	n, seen int64
	start   atomic.Int64
	end     chan time.Duration
}

func newMeter(n int) *meter { return &meter{n: int64(n), end: make(chan time.Duration, 1)} }

func (m *meter) count(records int) {
	if seen := atomic.AddInt64(&m.seen, int64(records)); seen == int64(records) {
		m.start.Store(time.Now().UnixNano())
	} else if seen >= m.n && seen-int64(records) < m.n {
		m.end <- time.Duration(time.Now().UnixNano() - m.start.Load())
	}
}

func (m *meter) rate(t testing.TB) float64 {
	t.Helper()
	select {
	case took := <-m.end:
		return float64(m.n) / took.Seconds()
	case <-time.After(patience):
		t.Fatalf("%d of %d records", atomic.LoadInt64(&m.seen), m.n)
		return 0
	}
}

// bare reads with franz-go alone: one goroutine, offsets committed automatically. With work, there is a goroutine for each partition.
func (s *stream) bare(n int, work func()) float64 {
	s.t.Helper()
	client, err := kgo.NewClient(s.brokers, kgo.ConsumeTopics(s.name), kgo.ConsumerGroup(s.group()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		s.t.Fatal(err)
	}
	defer client.Close()
	m := newMeter(n)
	go func() {
		for {
			fetches := client.PollFetches(s.t.Context())
			if fetches.IsClientClosed() {
				return
			}
			if work == nil {
				seen := 0
				fetches.EachRecord(func(*kgo.Record) { seen++ })
				if seen > 0 {
					m.count(seen)
				}
				continue
			}
			fetches.EachRecord(func(*kgo.Record) { // of the one partition
				work()
				m.count(1)
			})
		}
	}()
	return m.rate(s.t)
}

func (s *stream) group() string { return fmt.Sprint(s.name, ".", time.Now().UnixNano()) }

// runner reads with consume, as a new group.
func (s *stream) runner(n int, handle func(ctx context.Context, r *kgo.Record) error) float64 {
	s.t.Helper()
	m := newMeter(n)
	run := s.start(consume.Config{}, func(ctx context.Context, r *kgo.Record) error {
		err := handle(ctx, r)
		if err == nil {
			m.count(1)
		}
		return err
	}, kgo.ConsumerGroup(s.group()))
	defer run.stop(s.t)
	return m.rate(s.t)
}

// interleave measures base and ours in turns, reports the median of their ratios, and logs medians and ranges. Unless what says otherwise,
// they are events per second.
func interleave(b *testing.B, what, metric string, base, ours func() float64) {
	b.Helper()
	var theirs, mine, ratios []float64
	for range rounds {
		theirs, mine = append(theirs, base()), append(mine, ours())
		ratios = append(ratios, mine[len(mine)-1]/theirs[len(theirs)-1])
	}
	for _, all := range [][]float64{theirs, mine, ratios} {
		slices.Sort(all)
	}
	b.Logf("%s: %.0f against %.0f (%.0f to %.0f): %.2f × (%.2f to %.2f)",
		what, mine[rounds/2], theirs[rounds/2], theirs[0], theirs[rounds-1], ratios[rounds/2], ratios[0], ratios[rounds-1])
	b.ReportMetric(0, "ns/op") // says nothing here
	b.ReportMetric(ratios[rounds/2], metric+"-ratio")
}

func tenMilliseconds() { <-time.After(10 * time.Millisecond) }

func BenchmarkWithoutWork(b *testing.B) {
	const n = 1_000_000
	for _, keys := range []int{1000, n} {
		s := newStream(b, 4)
		s.fill(n, keys)
		interleave(b, fmt.Sprint("no work, keys: ", keys), fmt.Sprint(keys, "-keys"), func() float64 { return s.bare(n, nil) }, func() float64 {
			return s.runner(n, func(context.Context, *kgo.Record) error { return nil })
		})
	}
}

func BenchmarkOnePartition(b *testing.B) {
	s := newStream(b, 1)
	s.fill(20_000, 100)
	interleave(b, "one partition, 100 keys, 10 ms", "rate", func() float64 { return s.bare(200, tenMilliseconds) }, func() float64 {
		return s.runner(20_000, func(context.Context, *kgo.Record) error { tenMilliseconds(); return nil })
	})
}

func BenchmarkWithPoisonedKeys(b *testing.B) {
	const n = 30_000
	s := newStream(b, 1)
	s.fill(n, 1000)
	run := func(poisoned int) float64 {
		return s.runner(n-n/1000*poisoned, func(_ context.Context, r *kgo.Record) error {
			tenMilliseconds()
			if key, _ := strconv.Atoi(string(r.Key)); key < poisoned {
				return errors.New("always")
			}
			return nil
		})
	}
	interleave(b, "1 % of the keys always fail", "rate", func() float64 { return run(0) }, func() float64 { return run(10) })
}

// From Kafka to a commit in Postgres, with one INSERT for each event, and the same handlers and connections for both.
func BenchmarkBatchHandlers(b *testing.B) {
	const n = 50_000
	db, s := durable(b), newStream(b, 4)
	db.dsn += "&pool_max_conns=10"
	pool := newInbox(b, db)
	s.events(0, n)
	measure := func(events int, create func(consume.Config) (*consume.Consumer, error)) func() float64 {
		return func() float64 {
			db.exec("TRUNCATE inbox, effects")
			m := newMeter(events)
			count := consume.Hooks{Result: func(r subscribe.Result) {
				if r.Outcome == subscribe.Handled {
					m.count(1)
				}
			}}
			defer s.run(create(s.config(consume.Config{Group: s.group(), Concurrency: 8, Hooks: []consume.Hooks{count}}))).stop(b)
			return m.rate(b)
		}
	}
	interleave(b, "batch handlers and single ones, with the inbox", "rate", measure(n/10, func(cfg consume.Config) (*consume.Consumer, error) {
		return consume.New(cfg, consume.WithInbox(box.For(pool, "billing"), s.bill), s.brokers)
	}), measure(n, func(cfg consume.Config) (*consume.Consumer, error) {
		return consume.NewBatch(cfg, consume.WithInboxBatch(box.ForBatch(pool, "billing"), s.billAll), s.brokers)
	}))
}
