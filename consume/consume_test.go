package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/progress"
	"github.com/walferry/walferry/consume/subscribe"
)

var orders = place{"orders", 0}

// begin returns a consumer without a client, with one partition that has no committed offset.
func begin(t *testing.T, cfg Config, handle Handler) *Consumer {
	t.Helper()
	cfg.Group, cfg.Topics, cfg.Log = "group", []string{"orders"}, cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	c, err := New(cfg, handle)
	if err != nil {
		t.Fatal(err)
	}
	c.assigned.assign(t.Context(), orders, mark{offset: -1})
	return c
}

// records returns records with the offsets from..to-1, each with the offset as key.
func records(from, to int64) (all []*kgo.Record) {
	for offset := from; offset < to; offset++ {
		all = append(all, &kgo.Record{Topic: "orders", Offset: offset, Key: fmt.Append(nil, offset)})
	}
	return all
}

// reachKafka lets the first check of the watcher succeed, and keeps it from further ones. Then Ready depends only on outages.
func (c *Consumer) reachKafka(t *testing.T) {
	t.Helper()
	checks := 0
	go c.engine.Watch(t.Context(), "Kafka", nil, func(ctx context.Context) error {
		if checks++; checks > 1 {
			<-ctx.Done()
		}
		return nil
	})
}

func (m mark) progress() progress.Progress {
	p, _ := m.decode()
	return p
}

func (c *Consumer) committedNow() mark {
	return c.assigned.commits([]place{orders}, metadataLimit)[orders]
}

// A handler of an old assignment returns after the partition has come back. The new assignment ignores that.
func TestLateResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := begin(t, Config{}, func(context.Context, *kgo.Record) error { // ignores its context
			<-time.After(time.Minute)
			return nil
		})
		c.assigned.receive(orders, records(0, 1))
		<-time.After(time.Second)
		if running := c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 10*time.Second); running != 1 {
			t.Errorf("%d handlers are running, want 1", running)
		}
		c.assigned.forget([]place{orders})
		c.assigned.assign(t.Context(), orders, mark{})
		c.assigned.receive(orders, records(0, 1))
		<-time.After(50 * time.Second) // the first handler has returned, the second has not
		if got := c.committedNow(); got.offset != 0 {
			t.Errorf("committed %d, which no handler of this assignment has finished", got.offset)
		}
		<-time.After(time.Minute)
	})
}

// Keys that fail forever have room of their own. When it is full, the partition pauses and says why.
func TestFailingKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Int64
		c := begin(t, Config{MaxRecords: 100, Concurrency: 2}, func(_ context.Context, r *kgo.Record) error {
			if r.Offset%2 == 0 {
				return errors.New("always")
			}
			handled.Add(1)
			return nil
		})
		for offset := int64(0); !c.assigned.full()[orders]; offset += 10 {
			c.assigned.receive(orders, records(offset, offset+10))
			<-time.After(time.Millisecond)
		}
		if s := c.Status()[0]; s.Waiting < 50 || s.Waiting > 60 || !s.Paused || s.Blocking.Offset != 0 || s.Blocking.Failures == 0 || handled.Load() < 50 {
			t.Errorf("status %+v, blocked by %+v", s, s.Blocking)
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

// One stuck key and records of 1 MB. What is finished is freed, although it was fetched together with what is not.
func TestMemoryWithAStuckKey(t *testing.T) {
	stuck := make(chan struct{})
	c := begin(t, Config{MaxBytes: 8 << 20}, func(_ context.Context, r *kgo.Record) error {
		if string(r.Key) == "stuck" {
			<-stuck
		}
		return nil
	})
	for offset := int64(0); offset < 300; offset += 3 {
		fetch := make([]byte, 1<<20) // the client decodes a batch into one piece
		batch := []*kgo.Record{{Offset: offset, Key: []byte("stuck"), Value: fetch[:10]}, {Offset: offset + 1, Value: fetch[10 : 1<<19]}, {Offset: offset + 2, Value: fetch[1<<19:]}}
		c.assigned.receive(orders, batch)
		for c.Status()[0].Unfinished > int(offset/3)+1 {
			<-time.After(time.Millisecond)
		}
	}
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	if memory.HeapAlloc > 20<<20 {
		t.Errorf("%d MB are in use after 100 MB", memory.HeapAlloc>>20)
	}
	close(stuck)
	c.assigned.stop([]place{orders}, subscribe.ErrRevoked, time.Minute)
}

// Every second record of 50,000 is unfinished. The metadata has a limit, and says nothing wrong.
func TestMetadataIsBounded(t *testing.T) {
	p := progress.Progress{Offset: 1 << 40, Until: 1<<40 + 50_000, Epoch: 7}
	for offset := p.Offset; offset < p.Until; offset += 2 {
		p.Open = append(p.Open, offset)
	}
	for _, limit := range []int{0, 30, 50, 100, 1000, metadataLimit} {
		text, complete := p.Encode(limit)
		got := progress.Decode(p.Offset, text)
		n := len(got.Open)
		if complete || text != "" && len(text) > limit || !slices.Equal(got.Open, p.Open[:n]) || n > 0 && got.Until != p.Open[n] {
			t.Errorf("limit %d: %d bytes, complete %v, %d open up to %d", limit, len(text), complete, n, got.Until)
		}
	}
	p.Open = p.Open[:1000]
	text, complete := p.Encode(metadataLimit)
	if got := progress.Decode(p.Offset, text); !complete || !reflect.DeepEqual(got, p) {
		t.Errorf("complete %v, got %+v", complete, got)
	}
	// Somebody else's metadata, or another offset, means nothing.
	for _, other := range []string{"", "kgo-1234", "walferry1:", "walferry1:!", text[:len(text)-1] + "_", text + "AAAA"} {
		if got := progress.Decode(p.Offset, other); got.Until != p.Offset || len(got.Open) > 0 {
			t.Errorf("%.20q says %+v", other, got)
		}
	}
	if got := progress.Decode(7, text); got.Until != 7 {
		t.Errorf("another offset: %+v", got)
	}
}

// A commit says that records after its offset are finished. Then the brokers lose them, and new ones get their offsets.
func TestOffsetsWrittenAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handled []int64
		c := begin(t, Config{Concurrency: 1}, func(_ context.Context, r *kgo.Record) error {
			handled = append(handled, r.Offset)
			return nil
		})
		text, _ := progress.Progress{Offset: 2, Until: 9, Open: []int64{2, 7}, Epoch: 3}.Encode(metadataLimit)
		c.assigned.assign(t.Context(), orders, mark{2, text})
		log := records(2, 8)
		for _, r := range log {
			r.LeaderEpoch = 3
			if r.Offset >= 5 {
				r.LeaderEpoch = 4
			}
		}
		c.assigned.receive(orders, log)
		synctest.Wait()
		if m := c.committedNow(); !slices.Equal(handled, []int64{2, 5, 6, 7}) || m.offset != 8 {
			t.Errorf("handled %v, committed %+v", handled, m)
		}
	})
}

// A handler that hangs is visible, and its context ends after the timeout. Only its return decides.
func TestHangingHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cause error
		c := begin(t, Config{Timeout: time.Minute}, func(ctx context.Context, r *kgo.Record) error {
			if r.Offset == 0 && cause == nil {
				<-ctx.Done()
				cause = context.Cause(ctx)
				return cause
			}
			return nil
		})
		start := time.Now()
		c.assigned.receive(orders, records(0, 3))
		<-time.After(30 * time.Second)
		if b := c.Status()[0].Blocking; b == nil || b.Key != subscribe.KeyHash([]byte("0")) || !b.Since.Equal(start) || b.Failures != 0 {
			t.Errorf("blocked by %+v", b)
		}
		<-time.After(31 * time.Second)
		if s := c.Status()[0]; s.Blocking != nil || s.Frontier != 3 || !errors.Is(cause, subscribe.ErrTimeout) {
			t.Errorf("status %+v after %v", s, cause)
		}
	})
}

// More records are open than the metadata has room for. They are handled before the partition is given up, so that nothing is handled twice.
func TestStopClosesGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := begin(t, Config{Concurrency: 10}, func(_ context.Context, r *kgo.Record) error {
			if r.Offset%2 == 0 {
				<-time.After(time.Millisecond)
			}
			return nil
		})
		// Even offsets have one key for ten of them, so that odd ones overtake.
		all := records(0, 20_000)
		for _, r := range all {
			if r.Offset%2 == 0 {
				r.Key = fmt.Append(nil, "slow ", r.Offset%20)
			}
		}
		c.assigned.receive(orders, all)
		<-time.After(20 * time.Millisecond)
		if m := c.committedNow(); m.progress().Until > c.Status()[0].Highest {
			t.Fatal("the metadata has room foreverything, so this tests nothing")
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, time.Minute)
		m := c.committedNow()
		now := m.progress()
		if highest := c.Status()[0].Highest; now.Until != highest+1 || len(now.Open) == 0 {
			t.Errorf("the commit covers %d to %d except %d records, and %d is finished", now.Offset, now.Until, len(now.Open), highest)
		}
	})
}

// Records without a key have no order, equal keys in two partitions do not wait for each other, and an empty key is a key.
func TestKeysThatDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		c := begin(t, Config{}, func(context.Context, *kgo.Record) error {
			running.Add(1)
			<-time.After(time.Second)
			return nil
		})
		payments := place{"payments", 0}
		c.assigned.assign(t.Context(), payments, mark{offset: -1})
		for _, at := range []place{orders, payments} {
			c.assigned.receive(at, []*kgo.Record{{Offset: 0}, {Offset: 1}, {Offset: 2, Key: []byte{}}, {Offset: 3, Key: []byte{}}, {Offset: 4, Key: []byte("a")}, {Offset: 5, Key: []byte("a")}})
		}
		<-time.After(500 * time.Millisecond)
		if n := running.Load(); n != 8 {
			t.Errorf("%d handlers run, want 2 × 4", n)
		}
		c.assigned.stop([]place{orders, payments}, subscribe.ErrRevoked, time.Minute)
	})
}

// The context of a handler ends after the drain's time, with the reason.
func TestCauses(t *testing.T) {
	for _, want := range []error{subscribe.ErrRevoked, subscribe.ErrDraining} {
		synctest.Test(t, func(t *testing.T) {
			var got error
			start := time.Now()
			c := begin(t, Config{}, func(ctx context.Context, _ *kgo.Record) error {
				<-ctx.Done()
				got = context.Cause(ctx)
				return got
			})
			c.assigned.receive(orders, records(0, 1))
			synctest.Wait()
			running := c.assigned.stop([]place{orders}, want, 30*time.Second)
			if took := time.Since(start); !errors.Is(got, want) || running != 0 || took != 30*time.Second {
				t.Errorf("%v after %v, %d are running", got, took, running)
			}
		})
	}
}

func TestNewRejects(t *testing.T) {
	handle := func(context.Context, *kgo.Record) error { return nil }
	valid := Config{Group: "g", Topics: []string{"t"}}
	for want, change := range map[string]func(*Config){
		"required":                func(cfg *Config) { cfg.Group = "" },
		"Attempts needs":          func(cfg *Config) { cfg.Attempts = 3 },
		"no legal topic":          func(cfg *Config) { cfg.Group, cfg.DeadLetters = "a b", "d" },
		"come back forever":       func(cfg *Config) { cfg.DeadLetters = "t" },
		"a number in Config is":   func(cfg *Config) { cfg.Concurrency = -1 },
		"a duration in Config is": func(cfg *Config) { cfg.DrainTimeout = -1 },
	} {
		cfg := valid
		change(&cfg)
		if _, err := New(cfg, handle); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// A service that imports this package gets the Kafka client and nothing else.
func TestModuleGraph(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Compact(slices.Sorted(strings.FieldsSeq(string(output))))
	want := []string{
		"github.com/klauspost/compress", "github.com/pierrec/lz4/v4", "github.com/twmb/franz-go", "github.com/twmb/franz-go/pkg/kmsg",
		"github.com/walferry/walferry/consume",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the package needs the modules %q, want %q", got, want)
	}
}
