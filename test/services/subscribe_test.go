package services

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// No handler returns before 50 run at the same time.
func TestSubscribeKeysInOrderAndInParallel(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(1000, 50)
		var calls atomic.Int32
		together := make(chan struct{})
		i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
			if calls.Add(1) == 50 {
				close(together)
			}
			select {
			case <-together:
				return s.note(ctx, m)
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		s.await(1000)
		i.awaitStatus("no lag", func(status subscribe.Status) bool { return status.Lag == 0 })
		i.stop()
		s.once(1000)
	})
}

func TestSubscribeBatchesWithinTheLimits(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(500, 7)
		var open atomic.Bool
		i := s.run(s.batchConsumer(s.config(subscribe.Config{MaxRecords: 40}), func(ctx context.Context, messages []event.Message) (err error) {
			for tick := time.Tick(10 * time.Millisecond); !open.Load() && ctx.Err() == nil; {
				<-tick
			}
			for _, m := range messages {
				err = errors.Join(err, s.note(ctx, m))
			}
			return err
		}))
		i.awaitStatus("paused", func(status subscribe.Status) bool {
			return status.Paused && status.Unfinished <= 40 && status.Lag == 500
		})
		open.Store(true)
		s.await(500)
		i.stop()
		s.once(500)
	})
}

func TestSubscribeRetriesAndDeadLetters(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		const delay = 200 * time.Millisecond
		s.produce(30, 10)
		var calls []time.Time
		i := s.start(subscribe.Config{Attempts: 3}, func(ctx context.Context, m event.Message) error {
			switch string(m.Value) {
			case "3":
				calls, m.Value[0] = append(calls, time.Now()), 'x'
				return subscribe.RetryAfter(delay, errors.New("no such\r\naccount"))
			case "4":
				panic("a bug")
			}
			return s.note(ctx, m)
		})
		s.await(28)
		i.stop()
		s.once(28)
		if len(calls) != 3 || calls[2].Sub(calls[0]) < 2*delay {
			s.t.Errorf("got calls at %v, want three with %v between them", calls, delay)
		}
		letters := s.deadLetters()
		equal(s.t, "dead letters", len(letters), 2)
		topic := s.address().Topic
		for _, m := range letters {
			equal(s.t, "key", string(m.Key), string(m.Value))
			equal(s.t, "origin", m.Headers[subscribe.HeaderTopic]+" "+m.Headers[subscribe.HeaderAttempts], topic+" 3")
			says(s.t, errors.New(m.Headers[subscribe.HeaderError]), map[string]string{"3": "account", "4": "panic: a bug"}[string(m.Key)])
		}
	})
}

func TestSubscribePausesInAnOutage(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		var back atomic.Bool
		i := s.start(subscribe.Config{Attempts: 1}, func(ctx context.Context, m event.Message) error {
			if !back.Load() {
				return subscribe.Unavailable(errors.New("the database is away"))
			}
			return s.note(ctx, m)
		})
		i.awaitReady(true)
		s.produce(200, 50)
		i.awaitReady(false)
		back.Store(true)
		s.await(200)
		i.awaitReady(true)
		i.stop()
		s.once(200)
		equal(s.t, "dead letters", len(s.deadLetters()), 0)
	})
}

// One key is stuck in the first instance. The second one gets only that key's records, and the new ones.
func TestSubscribeContinuesAfterARestart(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(200, 10)
		i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
			if string(m.Key) == "3" {
				return errors.New("a bug")
			}
			return s.note(ctx, m)
		})
		s.await(180)
		i.stop()
		s.produce(100, 10)
		i = s.start(subscribe.Config{}, s.note)
		s.await(300)
		i.stop()
		s.once(300)
	})
}

func TestSubscribeWithTwoInstances(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		active := s.start(subscribe.Config{}, s.note)
		for range 3 {
			s.produce(20, 20)
			s.await(s.sent)
			other := s.start(subscribe.Config{}, s.note)
			other.awaitReady(true)
			s.produce(180, 20)
			active.stop()
			active = other
		}
		s.await(600)
		active.stop()
		s.once(600)
	})
}

func TestSubscribeEndsIfUnreadRecordsHaveExpired(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(5, 1)
		i := s.start(subscribe.Config{}, s.note)
		s.await(5)
		i.stop()
		s.produce(2, 1)
		s.expire()
		s.produce(1, 1)
		says(s.t, s.start(subscribe.Config{}, s.note).result(), "deleted")
		s.once(5)
	})
}

func TestSubscribeStopsAtAnyTime(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		for n := range 20 {
			s.produce(100, 10)
			i := s.start(subscribe.Config{}, s.note)
			<-time.After(time.Duration(n*n) * time.Millisecond)
			began := time.Now()
			i.stop()
			if took := time.Since(began); took > 10*time.Second {
				s.t.Errorf("a stop after %d ms took %v", n*n, took)
			}
		}
		i := s.start(subscribe.Config{}, s.note)
		s.await(2000)
		i.stop()
		s.once(2000)
	})
}

// Each stop comes while thousands of records are being finished.
func TestSubscribeStopsAtFullSpeed(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		const records = 5000
		s.produce(records, 500)
		var calls atomic.Int32
		for calls.Load() < records {
			enough := make(chan struct{}, records)
			i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
				if calls.Add(1)%1000 == 0 {
					enough <- struct{}{}
				}
				return s.note(ctx, m)
			})
			select {
			case <-enough:
			case <-time.After(patience):
				s.t.Fatalf("got only %d calls", calls.Load())
			}
			i.stop()
		}
		s.once(records)
	})
}

// The handler is interrupted by more stops than it has attempts.
func TestSubscribeStopsUseNoAttempts(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(2, 1)
		cfg := subscribe.Config{Attempts: 2, DrainTimeout: time.Millisecond}
		var calls atomic.Int32
		for n := range int32(3) {
			i := s.start(cfg, func(ctx context.Context, _ event.Message) error {
				calls.Add(1)
				<-ctx.Done()
				equal(s.t, "cause", context.Cause(ctx), subscribe.ErrDraining)
				return ctx.Err()
			})
			eventually(s.t, "the handler runs", func() bool { return calls.Load() > n })
			i.stop()
		}
		i := s.start(cfg, func(ctx context.Context, m event.Message) error {
			if calls.Add(1) == 4 {
				return errors.New("once")
			}
			return s.note(ctx, m)
		})
		s.await(2)
		i.stop()
		equal(s.t, "dead letters", len(s.deadLetters()), 0)
	})
}

// The second instance gets nothing while the first one waits for a handler at its stop.
func TestSubscribeKeepsAKeyDuringTheStop(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(1, 1)
		release := make(chan struct{})
		first := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error { <-release; return s.note(ctx, m) })
		first.awaitStatus("the handler runs", func(status subscribe.Status) bool { return status.Unfinished == 1 })
		s.start(subscribe.Config{}, s.note).awaitReady(true)
		first.cancel()
		s.produce(10, 1)
		<-time.After(time.Second)
		close(release)
		first.stop()
		s.await(11)
		s.once(11)
	})
}

// Enough keys meet the outage to pause their type, which is the last digit of the key.
func TestSubscribeAnOutageHoldsOnlyItsType(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		var router subscribe.Router
		router.On("0", func(context.Context, event.Event) error {
			return subscribe.Unavailable(errors.New("the mail server is away"))
		})
		router.Unknown = func(ctx context.Context, e event.Event) error {
			return s.note(ctx, event.Message{Key: e.Key, Value: e.Data})
		}
		i := s.start(subscribe.Config{Attempts: 1}, router.Handle)
		for n := 1; n <= 2; n++ {
			s.produce(200, 200)
			s.await(180 * n)
			i.awaitStatus("one type waits", func(status subscribe.Status) bool { return status.Waiting == 20*n && status.Lag == int64(20*n) })
		}
		i.stop()
		equal(s.t, "dead letters", len(s.deadLetters()), 0)
	})
}

func TestSubscribeCallsTheHooks(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		s.produce(1, 1)
		seen, at := new(logbook), s.address()
		i := s.start(subscribe.Config{Hooks: []subscribe.Hooks{{
			Call: func(ctx context.Context, call subscribe.Call) (context.Context, func(error)) {
				_, _ = fmt.Fprintln(seen, call.Broker, call.Group, call.Messages[0].Topic)
				return ctx, func(err error) { _, _ = fmt.Fprintln(seen, err) }
			},
			Result:    func(r subscribe.Result) { _, _ = fmt.Fprintln(seen, r.Topic, r.Outcome) },
			Rebalance: func(r subscribe.Rebalance) { _, _ = fmt.Fprintln(seen, r.Change) },
		}}}, s.note)
		s.await(1)
		i.stop()
		equal(s.t, "hooks", seen.String(), fmt.Sprintf("assigned\n%s %s %s\n<nil>\n%[3]s handled\nrevoked\n", at.Broker, at.Group, at.Topic))
	})
}
