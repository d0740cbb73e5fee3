package services

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// carrier is a broker with an empty topic, and a place for dead letters.
type carrier interface {
	names() (topic, deadLetters string)
	consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error)
	batchConsumer(cfg subscribe.Config, handle subscribe.BatchHandler) (subscribe.Consumer, error)
	send(key, value string)
	deadLetters() []event.Message
	// expire deletes all records of the topic, as retention does.
	expire()
}

var carriers = map[string]func(*testing.T) carrier{"nats": func(t *testing.T) carrier { t.Helper(); return newJetStream(t, 1) }}

// subscription checks what the instances of one group handle. The value of a record is its number.
type subscription struct {
	t *testing.T
	carrier
	sent int

	mu      sync.Mutex
	last    map[string]int // by key
	handled map[int]int    // how often
}

func newSubscription(t *testing.T, c carrier) *subscription {
	t.Helper()
	return &subscription{t: t, carrier: c, last: map[string]int{}, handled: map[int]int{}}
}

func onCarriers(t *testing.T, test func(*subscription)) {
	t.Helper()
	t.Parallel()
	for name, open := range carriers {
		t.Run(name, func(t *testing.T) { test(newSubscription(t, open(t))) })
	}
}

// produce sends more records. The key of each is its number modulo keys.
func (s *subscription) produce(records, keys int) {
	for range records {
		s.send(strconv.Itoa(s.sent%keys), strconv.Itoa(s.sent))
		s.sent++
	}
}

// note is a handler that fails the test if the first deliveries of a key are out of order.
func (s *subscription) note(_ context.Context, m event.Message) error {
	n, err := strconv.Atoi(string(m.Value))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.handled[n]++; s.handled[n] > 1 {
		return nil
	}
	if last, ok := s.last[string(m.Key)]; err != nil || m.Key == nil || ok && n < last {
		s.t.Errorf("key %q: got %q after %d", m.Key, m.Value, last)
	}
	s.last[string(m.Key)] = n
	return nil
}

func (s *subscription) await(records int) {
	s.t.Helper()
	eventually(s.t, fmt.Sprint(records, " records are handled"), func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.handled) >= records
	})
}

// once checks that so many records were handled, and none twice.
func (s *subscription) once(records int) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	calls := 0
	for _, times := range s.handled {
		calls += times
	}
	equal(s.t, "records and calls", [2]int{len(s.handled), calls}, [2]int{records, records})
}

func (s *subscription) config(cfg subscribe.Config) subscribe.Config {
	topic, dead := s.names()
	cfg.Group, cfg.Topics, cfg.Log = "billing", []string{topic}, new(logbook).logger()
	if cfg.Attempts > 0 {
		cfg.DeadLetters = dead
	}
	return cfg
}

// instance is a running consumer.
type instance struct {
	subscribe.Consumer
	t      *testing.T
	cancel context.CancelFunc
	ended  chan struct{}
	err    error
}

func (s *subscription) start(cfg subscribe.Config, handle subscribe.Handler) *instance {
	s.t.Helper()
	return s.run(s.consumer(s.config(cfg), handle))
}

func (s *subscription) run(c subscribe.Consumer, err error) *instance {
	s.t.Helper()
	must(s.t, err)
	ctx, cancel := context.WithCancel(s.t.Context())
	i := &instance{Consumer: c, t: s.t, cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(i.ended)
		i.err = c.Run(ctx)
	}()
	s.t.Cleanup(func() { <-i.ended })
	return i
}

func (i *instance) result() error {
	i.t.Helper()
	select {
	case <-i.ended:
	case <-time.After(patience):
		i.t.Fatal("Run has not returned")
	}
	return i.err
}

func (i *instance) stop() {
	i.t.Helper()
	i.cancel()
	must(i.t, i.result())
}

func (i *instance) awaitReady(want bool) {
	i.t.Helper()
	eventually(i.t, fmt.Sprint("ready is ", want), func() bool { return (i.Ready() == nil) == want })
}

func (i *instance) awaitStatus(what string, check func(subscribe.Status) bool) {
	i.t.Helper()
	eventually(i.t, what, func() bool {
		all := i.Status()
		return len(all) == 1 && check(all[0])
	})
}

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
		topic, _ := s.names()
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
			active.awaitStatus("assigned", func(subscribe.Status) bool { return true })
			other := s.start(subscribe.Config{}, s.note)
			other.awaitReady(true)
			s.produce(200, 20)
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
