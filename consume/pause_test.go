package consume

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

const (
	outageKeys   = 5
	longestStall = 5 * time.Second
)

// In an outage of a minute, 2,000 keys cause a few calls and one line. Afterwards all are handled within the longest stall.
func TestAnOutagePauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		var log strings.Builder
		end := time.Now().Add(time.Minute)
		c := begin(t, Config{Concurrency: 10, Attempts: 1, DeadLetters: "dead", Log: slog.New(slog.NewTextHandler(&log, nil))}, func(context.Context, *kgo.Record) error {
			if time.Now().After(end) {
				return nil
			}
			calls.Add(1)
			return subscribe.Permanent(subscribe.Unavailable(errors.New("away")))
		})
		c.reachKafka(t)
		c.assigned.receive(orders, records(0, 2000))
		<-time.After(time.Minute)
		if err := c.Ready(); err == nil || calls.Load() > 40 || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("Ready says %v after %d calls, with the log\n%s", err, calls.Load(), &log)
		}
		<-time.After(longestStall * 3 / 2)
		if s, err := c.Status()[0], c.Ready(); s.Frontier != 2000 || err != nil {
			t.Errorf("got %+v and %v, want all to be finished", s, err)
		}
	})
}

// Events for other services need no database, so they do not show that an outage is over. Nor do they delay its end.
func TestSkippedEventsEndNoOutage(t *testing.T) {
	for _, every := range []int64{4, 4000} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			var router Router
			end := time.Now().Add(time.Minute)
			router.On("mine", func(context.Context, event.Event) error {
				if time.Now().After(end) {
					return nil
				}
				calls.Add(1)
				return subscribe.Unavailable(errors.New("away"))
			})
			c := begin(t, Config{Concurrency: 10}, router.Handle)
			c.reachKafka(t)
			isOutage := every == 4 // otherwise only one key waits
			wrong := 0
			for second := range int64(60) {
				all := records(second*40, second*40+40)
				for _, r := range all {
					r.Headers = []kgo.RecordHeader{{Key: "type", Value: []byte("foreign")}}
					if r.Offset%every == 0 {
						r.Headers[0].Value = []byte("mine")
					}
				}
				c.assigned.receive(orders, all)
				synctest.Wait()
				if second > 0 && (c.Ready() != nil) != isOutage {
					wrong++
				}
				<-time.After(time.Second)
			}
			if wrong > 0 || calls.Load() > 40 {
				t.Errorf("one event in %d: Ready is wrong in %d seconds, with %d calls", every, wrong, calls.Load())
			}
			<-time.After(longestStall * 3 / 2)
			if s, err := c.Status()[0], c.Ready(); s.Frontier != 2400 || err != nil {
				t.Errorf("got %+v and %v, want all to be finished", s, err)
			}
		})
	}
}

func TestOneKeyPausesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := begin(t, Config{}, func(_ context.Context, r *kgo.Record) error {
			if r.Offset == 0 {
				return subscribe.Unavailable(errors.New("away"))
			}
			return nil
		})
		c.assigned.receive(orders, records(0, 1))
		<-time.After(time.Minute)
		c.assigned.receive(orders, records(1, 10))
		synctest.Wait()
		if c.Status()[0].Unfinished != 1 {
			t.Errorf("got %+v, want the other keys to be handled immediately", c.Status())
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

func TestAFewWaitingKeysLeaveTheConsumerReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var router Router
		router.On("Refund", func(context.Context, event.Event) error { return subscribe.Unavailable(errors.New("not settled yet")) })
		c := begin(t, Config{Timeout: time.Minute}, router.Handle)
		c.reachKafka(t)
		for keys := int64(1); keys <= outageKeys; keys++ {
			c.assigned.receive(orders, typed("Refund", records(keys-1, keys)))
			<-time.After(time.Minute)
			if err := c.Ready(); (err != nil) != (keys == outageKeys) {
				t.Errorf("%d keys wait: got %v, want an error only with %d", keys, err, outageKeys)
			}
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

func TestADelayCountsForAPauseOnlyWithUnavailable(t *testing.T) {
	unsettled := errors.New("not settled yet")
	for cause, ready := range map[error]bool{unsettled: true, subscribe.Unavailable(unsettled): false} {
		synctest.Test(t, func(t *testing.T) {
			const waiting = outageKeys + 1
			c := begin(t, Config{}, func(_ context.Context, r *kgo.Record) error {
				if r.Offset < waiting {
					return subscribe.RetryAfter(time.Second, cause)
				}
				return nil
			})
			c.reachKafka(t)
			c.assigned.receive(orders, records(0, waiting))
			<-time.After(time.Minute)
			if err := c.Ready(); (err == nil) != ready {
				t.Errorf("%T: got %v, want ready to be %v", cause, err, ready)
			}
			c.assigned.receive(orders, records(waiting, waiting+1))
			<-time.After(time.Minute)
			if err := c.Ready(); err != nil || c.Status()[0].Unfinished != waiting {
				t.Errorf("%T: got %v and %+v after a success", cause, err, c.Status())
			}
			c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
		})
	}
}

// After a long wait for its transaction, a handler has the whole timeout, and still learns of a rebalance.
func TestTheTimeoutBeginsAgain(t *testing.T) {
	for want, lasts := range map[error]time.Duration{subscribe.ErrTimeout: 19 * time.Second, subscribe.ErrRevoked: 15 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			start, causes := time.Now(), make(chan error, 1)
			slow := func(ctx context.Context, _ string, fn func(int) error) (bool, error) {
				engine.Wait(ctx, 9*time.Second)
				return true, fn(0)
			}
			c := begin(t, Config{Timeout: 10 * time.Second}, WithInbox(slow, func(ctx context.Context, _ int, _ *kgo.Record) error {
				<-ctx.Done()
				causes <- context.Cause(ctx)
				return nil
			}))
			c.assigned.receive(orders, []*kgo.Record{{Headers: []kgo.RecordHeader{{Key: "id", Value: []byte("1")}}}})
			synctest.Wait()
			if errors.Is(want, subscribe.ErrRevoked) {
				c.assigned.stop([]place{orders}, subscribe.ErrRevoked, lasts)
			}
			if got := <-causes; !errors.Is(got, want) || time.Since(start) != lasts {
				t.Errorf("got %v after %v, want %v after %v", got, time.Since(start), want, lasts)
			}
		})
	}
}

// Hooks of the client, such as kotel's, put the trace into the record's context.
func TestValuesOfTheRecordsContext(t *testing.T) {
	type key struct{}
	ended, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "trace"))
	cancel()
	got := make(chan bool)
	c := begin(t, Config{}, func(ctx context.Context, _ *kgo.Record) error {
		got <- ctx.Value(key{}) == "trace" && context.Cause(ctx) == nil
		return nil
	})
	c.assigned.receive(orders, []*kgo.Record{{Context: ended}})
	if !<-got {
		t.Error("want the values of the record's context, and not its end")
	}
}

// After many quick records, slow ones still get all workers.
func TestSerialModeEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Int64
		c := begin(t, Config{Concurrency: 10}, func(ctx context.Context, r *kgo.Record) error {
			if r.Offset >= 5000 {
				slow.Add(1)
				<-ctx.Done()
			}
			return nil
		})
		c.assigned.receive(orders, records(0, 5100))
		synctest.Wait()
		wasSerial := c.engine.IsSerial()
		<-time.After(2 * time.Millisecond)
		if !wasSerial || slow.Load() != 10 {
			t.Errorf("got %d handlers, want 10; the engine was serial: %v", slow.Load(), wasSerial)
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

// What a call returns that began before an outage says nothing about its end.
func TestEarlierCallEndsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		late := make(chan struct{})
		c := begin(t, Config{Concurrency: 2}, func(_ context.Context, r *kgo.Record) error {
			if r.Offset == 0 {
				<-late
				return nil
			}
			calls.Add(1)
			return subscribe.Unavailable(errors.New("away"))
		})
		c.assigned.receive(orders, records(0, 40))
		synctest.Wait()
		before := calls.Load()
		close(late)
		synctest.Wait()
		if before != outageKeys || calls.Load() != before {
			t.Errorf("got %d calls, and then %d, want %d both times", before, calls.Load(), outageKeys)
		}
		c.assigned.stop([]place{orders}, subscribe.ErrRevoked, 0)
	})
}

func TestNotReadyWhileAllHandlersHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := begin(t, Config{}, func(ctx context.Context, _ *kgo.Record) error { engine.Wait(ctx, time.Minute); return nil })
		c.assigned.receive(orders, records(0, 3))
		go c.engine.Watch(t.Context(), "Kafka", nil, func(context.Context) error { return nil })
		for i, hangs := range []bool{false, false, true, false} {
			synctest.Wait()
			if (c.Ready() != nil) != hangs {
				t.Errorf("after %d s: want hanging to be %v", 25*i, hangs)
			}
			<-time.After(25 * time.Second)
		}
	})
}
