package services

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// carrier is a broker with an empty topic, and a place for dead letters.
type carrier interface {
	address() address
	consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error)
	batchConsumer(cfg subscribe.Config, handle subscribe.BatchHandler) (subscribe.Consumer, error)
	// send publishes a record, whose type is the last character of its key. flush waits until the broker has stored all.
	send(key, value string)
	flush()
	deadLetters() []event.Message
	// expire deletes all records of the topic, in a way that the broker lets a consumer notice.
	expire()
}

// address is what another process needs to join a group.
type address struct{ Broker, URL, Group, Topic, DeadLetters string }

// broker is one of those that the suite runs on.
type broker struct {
	open func(testing.TB) carrier
	// join returns a consumer for a process that has nothing else to do.
	join func(url string, cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error)
	// own starts a server that a test may kill.
	own func(*testing.T) server
}

type server struct {
	url   string
	sink  string // the keys of walferry's configuration for it
	kill  func() error
	start func(context.Context) error
}

// brokers has RabbitMQ too with the build tag rabbitmq.
var brokers = map[string]broker{
	"kafka": {newKafkaTopic, joinOnKafka, ownKafka},
	"nats":  {func(t testing.TB) carrier { t.Helper(); return newJetStream(t, 1) }, joinOnJetStream, ownJetStream},
}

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
	for name, b := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newSubscription(t, b.open(t)))
		})
	}
}

// produce sends more records. The key of each is its number modulo keys.
func (s *subscription) produce(records, keys int) {
	for range records {
		s.send(strconv.Itoa(s.sent%keys), strconv.Itoa(s.sent))
		s.sent++
	}
	s.flush()
}

// note is a handler that fails the test if the first deliveries of a key are out of order.
func (s *subscription) note(_ context.Context, m event.Message) error {
	n, err := strconv.Atoi(string(m.Value))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handled[n]++
	if s.handled[n] > 1 {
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
	cfg.Log = cmp.Or(cfg.Log, new(logbook).logger())
	return s.address().config(cfg)
}

func (a address) config(cfg subscribe.Config) subscribe.Config {
	cfg.Group, cfg.Topics = a.Group, []string{a.Topic}
	if cfg.Attempts > 0 {
		cfg.DeadLetters = a.DeadLetters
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
