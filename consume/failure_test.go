package consume

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

func typed(eventType string, all []*kgo.Record) []*kgo.Record {
	for _, r := range all {
		r.Headers = []kgo.RecordHeader{{Key: "type", Value: []byte(eventType)}}
	}
	return all
}

func TestAnOutageHoldsOnlyItsType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mails, refunds atomic.Int64
		var router Router
		end := time.Now().Add(time.Minute)
		router.On("SendMail", func(context.Context, event.Event) error {
			if time.Now().After(end) {
				return nil
			}
			mails.Add(1)
			return subscribe.Unavailable(errors.New("away"))
		})
		router.On("Refund", func(context.Context, event.Event) error { refunds.Add(1); return nil })
		c := begin(t, Config{Concurrency: 10}, router.Handle)
		c.reachKafka(t)
		c.assigned.receive(orders, typed("SendMail", records(0, 200)))
		for second := range int64(60) {
			c.assigned.receive(orders, typed("Refund", records(200+second*10, 210+second*10)))
			<-time.After(time.Second)
			if refunds.Load() != 10+second*10 {
				t.Fatalf("after %d s: got %d refunds, want all", second+1, refunds.Load())
			}
		}
		if err := c.Ready(); err == nil || !strings.Contains(err.Error(), "SendMail") || mails.Load() > 45 {
			t.Errorf("Ready says %v after %d calls, want the type and few calls", err, mails.Load())
		}
		<-time.After(longestStall * 3 / 2)
		if s, err := c.Status()[0], c.Ready(); s.Frontier != 800 || err != nil {
			t.Errorf("got %+v and %v, want all to be finished", s, err)
		}
	})
}

// Without a router the consumer knows no types. Its probes still find the healthy records behind those that fail.
func TestProbesReachNewRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := begin(t, Config{Concurrency: 1}, func(_ context.Context, r *kgo.Record) error {
			if r.Offset < 200 {
				return subscribe.Unavailable(errors.New("away"))
			}
			return nil
		})
		c.assigned.receive(orders, records(0, 210))
		<-time.After(30 * time.Second)
		if c.Status()[0].Unfinished != 200 {
			t.Errorf("got %+v, want the last 10 to be finished", c.Status())
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

func beginBatch(t *testing.T, handle BatchHandler) *Consumer {
	t.Helper()
	c, err := NewBatch(Config{Group: "group", Topics: []string{"orders"}, Concurrency: 4, Log: slog.New(slog.DiscardHandler)}, handle)
	if err != nil {
		t.Fatal(err)
	}
	c.assigned.assign(t.Context(), orders, mark{offset: -1})
	return c
}

func TestInABatchAKeyWaitsOnlyForItsOwnError(t *testing.T) {
	for _, every := range []int64{1000, 100, 10} {
		synctest.Test(t, func(t *testing.T) {
			c := beginBatch(t, func(_ context.Context, batch []*kgo.Record) error {
				if slices.ContainsFunc(batch, func(r *kgo.Record) bool { return r.Offset%every == 9 }) {
					return subscribe.RetryAfter(time.Hour, subscribe.Unavailable(errors.New("away")))
				}
				return nil
			})
			c.assigned.receive(orders, records(0, 1000))
			<-time.After(time.Minute)
			if s := c.Status()[0]; int64(s.Unfinished) != 1000/every || s.Blocking.Offset != 9 {
				t.Errorf("one in %d fails: got %+v, blocked by %+v", every, s, s.Blocking)
			}
			c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
		})
	}
}

func TestBatchesThatAllAskForADelayPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		end := time.Now().Add(time.Minute)
		c := beginBatch(t, func(context.Context, []*kgo.Record) error {
			if time.Now().After(end) {
				return nil
			}
			calls.Add(1)
			return subscribe.RetryAfter(time.Minute, errors.New("429"))
		})
		c.assigned.receive(orders, records(0, 1000))
		<-time.After(2*time.Minute + longestStall*3/2)
		if s := c.Status()[0]; calls.Load() > 35 || s.Frontier != 1000 {
			t.Errorf("got %d calls in the minute, and then %+v", calls.Load(), s)
		}
	})
}

func TestAnUnknownTypeIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c := begin(t, Config{Log: slog.New(slog.NewTextHandler(&log, nil))}, new(Router).Handle)
		c.assigned.receive(orders, append(typed("created", records(0, 50)), typed("paid", records(50, 100))...))
		synctest.Wait()
		if got := log.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, "type=created") || !strings.Contains(got, "type=paid") {
			t.Errorf("got\n%swant a line for each type", got)
		}
	})
}

// After two crashes the first records are handled alone. One that hangs holds the others up only for a while.
func TestRecordsAreAloneOnlyForAWhile(t *testing.T) {
	for note, want := range map[string]int{"0,,,0": 1, "1,,,0": 7} {
		synctest.Test(t, func(t *testing.T) {
			c := begin(t, Config{}, func(ctx context.Context, r *kgo.Record) error {
				if r.Offset == 3 {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			c.assigned.assign(t.Context(), orders, mark{0, noteMark + note})
			c.assigned.receive(orders, records(0, 10))
			synctest.Wait()
			if c.Status()[0].Unfinished != want {
				t.Errorf("after the note %s: got %+v, want %d unfinished", note, c.Status(), want)
			}
			<-time.After(time.Minute)
			if c.Status()[0].Unfinished != 1 {
				t.Errorf("after the note %s and a minute: got %+v, want 1 unfinished", note, c.Status())
			}
			c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
		})
	}
}
