package consume

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// sharers is a consumer whose handler takes a fixed time for each partition.
type sharers struct {
	*Consumer
	t *testing.T

	mu      sync.Mutex
	work    map[int32]time.Duration
	sent    map[int32]int64
	handled map[int32]int64
	last    map[string]int64 // the offset, by partition and key
}

func newSharers(t *testing.T, cfg Config) *sharers {
	s := &sharers{t: t, work: map[int32]time.Duration{}, sent: map[int32]int64{}, handled: map[int32]int64{}, last: map[string]int64{}}
	cfg.Group = "group"
	cfg.Topics = []string{"orders"}
	cfg.Log = slog.New(slog.DiscardHandler)
	var err error
	if cfg.BatchSize > 0 {
		s.Consumer, err = NewBatch(cfg, s.handleAll)
	} else {
		s.Consumer, err = New(cfg, func(ctx context.Context, r *kgo.Record) error { return s.handleAll(ctx, []*kgo.Record{r}) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *sharers) handleAll(ctx context.Context, records []*kgo.Record) error {
	s.mu.Lock()
	work := s.work[records[0].Partition]
	s.mu.Unlock()
	select {
	case <-time.After(work):
	case <-ctx.Done():
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		key := fmt.Sprint(r.Partition, "/", string(r.Key))
		if r.Offset < s.last[key] {
			s.t.Errorf("key %s: got offset %d after %d", key, r.Offset, s.last[key])
		}
		s.last[key] = r.Offset
		s.handled[r.Partition]++
	}
	return nil
}

// send gives a partition more records, each call for which takes a time.
func (s *sharers) send(partition int32, n, keys int64, work time.Duration) {
	at := place{"orders", partition}
	s.mu.Lock()
	first := s.sent[partition]
	s.sent[partition] += n
	s.work[partition] = work
	s.mu.Unlock()
	if first == 0 {
		s.assigned.assign(s.t.Context(), at, mark{offset: -1})
	}
	all := records(first, first+n)
	for _, r := range all {
		r.Partition = partition
		r.Key = fmt.Append(nil, r.Offset%keys)
	}
	s.assigned.receive(at, all)
}

func (s *sharers) expect(partition int32, least, most int64) {
	s.t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := s.handled[partition]; got < least || got > most {
		s.t.Errorf("partition %d: %d records are handled, want %d to %d", partition, got, least, most)
	}
}

func TestSlowPartitionsStarveNoOther(t *testing.T) {
	const quick = 1000
	for name, c := range map[string]struct {
		cfg        Config
		partitions int32 // that are slow
		keys       int64
		eachSlow   int64 // records in 30 seconds
	}{
		"few keys":                     {Config{Concurrency: 16}, 1, 40, 480},
		"all keys differ":              {Config{Concurrency: 16}, 1, 2000, 480},
		"one worker":                   {Config{Concurrency: 1}, 1, 40, 30},
		"more partitions than workers": {Config{Concurrency: 16}, 32, 40, 15},
		"batches":                      {Config{Concurrency: 4, BatchSize: 5}, 1, 40, 600},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSharers(t, c.cfg)
				for partition := range c.partitions {
					s.send(partition, 2000, c.keys, time.Second)
				}
				for range 1500 {
					s.send(quick, 1, 1500, 0)
					<-time.After(20 * time.Millisecond)
				}
				s.expect(quick, 1425, 1500)
				s.expect(c.partitions-1, c.eachSlow*9/10, c.eachSlow)
			})
		})
	}
}

func TestPartitionsWithBacklogsGetEqualTime(t *testing.T) {
	for _, workers := range []int64{1, 2, 3, 16} {
		synctest.Test(t, func(t *testing.T) {
			s := newSharers(t, Config{Concurrency: int(workers), MaxRecords: 1_000_000})
			s.send(0, 10_000, 40, time.Second)
			<-time.After(time.Minute) // the other partition gets no credit for this time
			s.send(1, 100_000, 40, 3*time.Millisecond)
			<-time.After(20 * time.Second)
			s.expect(0, workers*69, workers*71)
			s.expect(1, workers*2900, workers*3700)
		})
	}
}

func TestOneHangingHandlerDoesNotCostItsPartitionHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSharers(t, Config{Concurrency: 1})
		s.send(0, 1, 1, time.Hour)
		synctest.Wait()
		s.send(0, 1000, 40, time.Second)
		s.send(1, 1000, 40, time.Second)
		<-time.After(time.Hour + time.Minute)
		s.expect(0, 20, 31)
	})
}
