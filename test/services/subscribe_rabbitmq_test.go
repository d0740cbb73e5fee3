//go:build rabbitmq

package services

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func init() { //nolint:gochecknoinits // only with the build tag
	brokers["rabbitmq"] = broker{func(t testing.TB) carrier { t.Helper(); return newRabbitQueue(t) }, joinOnRabbitMQ, ownRabbitMQ}
	setups["rabbitmq"] = rabbitSetups
}

// sharedRabbit closes a channel whose message is not acknowledged within a second, unless its queue allows more time.
var sharedRabbit = sync.OnceValues(func() (*servers.Rabbit, error) {
	rabbit, err := servers.RabbitMQ(context.Background(), servers.RabbitOptions{
		Config: []string{"consumer_timeout = 1000"}, Plugins: []string{"rabbitmq_consistent_hash_exchange"},
	})
	if err != nil {
		return nil, err
	}
	site.AtExit(rabbit.Close)
	return rabbit, rabbit.Eval(context.Background(), "ok = application:set_env(rabbit, channel_tick_interval, 200)")
})

// rabbitQueue is a carrier in a virtual host of its own. Its group has run once, so the queues exist.
type rabbitQueue struct {
	t        testing.TB
	server   *servers.Rabbit
	url      string
	channel  *amqp.Channel
	confirms []*amqp.DeferredConfirmation
}

func newRabbitHost(t testing.TB) *rabbitQueue {
	t.Helper()
	rabbit, err := sharedRabbit()
	must(t, err)
	q := &rabbitQueue{t: t, server: rabbit}
	q.url, err = rabbit.VHost(t.Context())
	must(t, err)
	q.connect()
	return q
}

func newRabbitQueue(t testing.TB) *rabbitQueue {
	t.Helper()
	q := newRabbitHost(t)
	q.declareExchange()
	c, err := q.consumer(q.address().config(subscribe.Config{Attempts: 1}), func(context.Context, event.Message) error { return nil })
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	eventually(t, "the queues exist", func() bool { return c.Ready() == nil || len(ended) > 0 })
	stop()
	must(t, <-ended)
	return q
}

func (q *rabbitQueue) connect() {
	conn, err := amqp.Dial(q.url)
	must(q.t, err)
	q.t.Cleanup(func() { conn.Close() })
	q.channel, err = conn.Channel()
	must(q.t, err)
	must(q.t, q.channel.Confirm(false))
}

func (q *rabbitQueue) declareExchange() {
	must(q.t, q.channel.ExchangeDeclare("walferry", "topic", true, false, false, false, nil))
}

func ownRabbitMQ(t *testing.T) server {
	t.Helper()
	rabbit, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{})
	must(t, err)
	t.Cleanup(func() { rabbit.Close() })
	kill := func() error { return errors.Join(rabbit.Settle(t.Context()), rabbit.Kill()) }
	return server{rabbit.URL(), "sink: {rabbitmq: {url: '" + rabbit.URL() + "'}}, state: {store: postgres}", kill, rabbit.Start}
}

func joinOnRabbitMQ(url string, cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	return rabbitmq.New(cfg, handle, rabbitmq.Options{URL: url})
}

func (q *rabbitQueue) address() address {
	return address{"rabbitmq", q.url, "billing", "events.order", "dead"}
}

func (q *rabbitQueue) consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	return joinOnRabbitMQ(q.url, cfg, handle)
}

func (q *rabbitQueue) batchConsumer(cfg subscribe.Config, handle subscribe.BatchHandler) (subscribe.Consumer, error) {
	return rabbitmq.NewBatch(cfg, handle, rabbitmq.Options{URL: q.url})
}

func (q *rabbitQueue) send(key, value string) {
	headers := amqp.Table{"walferry-key": key, "type": key[len(key)-1:]}
	q.publish("walferry", "events.order", amqp.Publishing{MessageId: value, Body: []byte(value), Headers: headers})
}

func (q *rabbitQueue) publish(exchange, routingKey string, m amqp.Publishing) {
	m.DeliveryMode = amqp.Persistent
	confirm, err := q.channel.PublishWithDeferredConfirm(exchange, routingKey, false, false, m)
	must(q.t, err)
	q.confirms = append(q.confirms, confirm)
}

func (q *rabbitQueue) flush() {
	for _, confirm := range q.confirms {
		equal(q.t, "confirmed", confirm.Wait(), true)
	}
	q.confirms = nil
}

// deadLetters takes them from their queue.
func (q *rabbitQueue) deadLetters() (letters []event.Message) {
	for {
		d, ok, err := q.channel.Get("dead", true)
		must(q.t, err)
		if !ok {
			return letters
		}
		letters = append(letters, event.Normalize(event.Message{Value: d.Body, Headers: event.Headers(d.Headers)}))
	}
}

// expire deletes the queue, because RabbitMQ does not tell a consumer of single messages that it has dropped.
func (q *rabbitQueue) expire() { q.delete("billing") }

func (q *rabbitQueue) delete(queue string) {
	_, err := q.channel.QueueDelete(queue, false, false, false)
	must(q.t, err)
}

func onRabbitMQ(t *testing.T) (*rabbitQueue, *subscription) {
	t.Helper()
	q := newRabbitQueue(t)
	return q, newSubscription(t, q)
}

// failUntil returns a handler that fails for key 0 until fixed is set.
func (s *subscription) failUntil(fixed *atomic.Bool) subscribe.Handler {
	return func(ctx context.Context, m event.Message) error {
		if string(m.Key) == "0" && !fixed.Load() {
			return subscribe.RetryAfter(20*time.Millisecond, errors.New("a bug"))
		}
		return s.note(ctx, m)
	}
}

// It kills the shared server, so it is not parallel. A handler is running then, and the server is frozen at the end.
func TestRabbitMQAway(t *testing.T) {
	q, s := onRabbitMQ(t)
	s.produce(100, 10)
	var revoked atomic.Bool
	i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
		if string(m.Key) == "0" && !revoked.Load() {
			<-ctx.Done()
			revoked.Store(errors.Is(context.Cause(ctx), subscribe.ErrRevoked))
			return ctx.Err()
		}
		return s.note(ctx, m)
	})
	s.await(90)
	must(t, q.server.Settle(t.Context()))
	must(t, q.server.Kill())
	i.awaitReady(false)
	eventually(t, "the handler has ended", revoked.Load)
	must(t, q.server.Start(t.Context()))
	must(t, q.server.Eval(t.Context(), "ok = application:set_env(rabbit, channel_tick_interval, 200)"))
	i.awaitReady(true)
	q.connect()
	s.produce(100, 10)
	s.await(200)

	must(t, q.server.Freeze())
	defer func() { must(t, q.server.Thaw()) }()
	i.cancel()
	says(t, i.result(), "acknowledgements may be lost")
}

// During an alarm the queue can still be emptied, and only a dead letter waits. The alarm concerns the whole server, so this is not parallel.
func TestRabbitMQDuringAnAlarm(t *testing.T) {
	q, s := onRabbitMQ(t)
	s.produce(100, 100)
	q.publish("", "billing.state", amqp.Publishing{Body: []byte(`{"prefetch":10}`)})
	q.flush()
	must(t, q.server.Alarm(t.Context(), true))
	defer func() { must(t, q.server.Alarm(t.Context(), false)) }()
	i := s.start(subscribe.Config{Attempts: 1, MaxRecords: 10}, s.failUntil(new(atomic.Bool)))
	s.await(99)
	i.awaitStatus("the dead letter waits", func(status subscribe.Status) bool {
		return status.Blocking != nil && strings.Contains(status.Blocking.Error, "alarm")
	})
	equal(t, "states that another instance can read", q.length("billing.state"), 1)
	must(t, q.server.Alarm(t.Context(), false))
	i.awaitStatus("no lag", func(status subscribe.Status) bool { return status.Lag == 0 })
	i.stop()
	s.once(99)
	equal(t, "a dead letter", len(q.deadLetters()) > 0, true)
}

// A key waits for longer than the server's consumer_timeout, and is then delivered more often than its default limit of 20.
func TestRabbitMQKeepsWhatWaits(t *testing.T) {
	t.Parallel()
	_, s := onRabbitMQ(t)
	s.produce(4, 1)
	var fixed atomic.Bool
	for n := range 22 {
		i := s.start(subscribe.Config{}, s.failUntil(&fixed))
		i.awaitStatus("all wait", func(status subscribe.Status) bool {
			return status.Waiting == 4 && (n > 0 || status.Blocking.Failures > 150)
		})
		i.stop()
	}
	fixed.Store(true)
	s.start(subscribe.Config{}, s.failUntil(&fixed))
	s.await(4)
}

// RabbitMQ would put the first ten messages behind the other ninety, if the second instance took only these.
func TestRabbitMQWithALowerLimit(t *testing.T) {
	t.Parallel()
	_, s := onRabbitMQ(t)
	s.produce(100, 1)
	var fixed atomic.Bool
	for _, limit := range []int{100, 10} {
		i := s.start(subscribe.Config{MaxRecords: limit}, s.failUntil(&fixed))
		i.awaitStatus("paused", func(status subscribe.Status) bool { return status.Paused })
		i.stop()
	}
	i := s.start(subscribe.Config{MaxRecords: 10}, s.note)
	s.await(100)
	i.stop()

	s.produce(100, 1)
	s.start(subscribe.Config{MaxRecords: 10}, s.failUntil(&fixed)).awaitStatus("the lower limit applies", func(status subscribe.Status) bool {
		return status.Paused && status.Unfinished == 10
	})
}

// A record keeps its place while the queue for dead letters is missing or full. The letter can then be replayed to its group as it is.
func TestRabbitMQDeadLetterAndReplay(t *testing.T) {
	t.Parallel()
	q, s := onRabbitMQ(t)
	seen := make(chan event.Message, 2)
	between := make(chan struct{}) // one send holds the consumer between two attempts, and the next lets it continue
	hooks := []subscribe.Hooks{{Result: func(subscribe.Result) {
		select {
		case <-between:
			<-between
		default:
		}
	}}}
	i := s.start(subscribe.Config{Attempts: 1, MaxBackoff: 100 * time.Millisecond, Hooks: hooks}, func(_ context.Context, m event.Message) error {
		seen <- m
		if m.Headers[subscribe.HeaderError] == "" {
			return errors.New("a bug")
		}
		return nil
	})
	i.awaitReady(true)
	waits := func(why string) {
		i.awaitStatus(why, func(status subscribe.Status) bool {
			return status.Blocking != nil && strings.Contains(status.Blocking.Error, why)
		})
	}
	q.delete("dead")
	headers := amqp.Table{"walferry-key": "k", "walferry-tombstone": "true", "CC": []any{"billing"}}
	q.publish("walferry", "events.order", amqp.Publishing{MessageId: "1", ContentType: "text/csv", Expiration: "60000", Headers: headers})
	waits("the queue dead does not exist")
	_, err := q.channel.QueueDeclare("dead", true, false, false, false, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	must(t, err)
	waits("may be full")
	between <- struct{}{} // RabbitMQ confirms a message whose queue is being deleted
	q.delete("dead")
	_, err = q.channel.QueueDeclare("dead", true, false, false, false, nil)
	between <- struct{}{}
	must(t, err)
	i.awaitStatus("no lag", func(status subscribe.Status) bool { return status.Lag == 0 })

	d, ok, err := q.channel.Get("dead", true)
	must(t, err)
	equal(t, "letter, id and expiration", fmt.Sprint(ok, " ", d.MessageId, d.Expiration), "true 1")
	q.publish("", fmt.Sprint(d.Headers[subscribe.HeaderGroup]), amqp.Publishing{ContentType: d.ContentType, Headers: d.Headers, Body: d.Body})
	eventually(t, "the letter is handled", func() bool { return len(seen) == 2 })
	for range 2 {
		m := <-seen
		equal(t, "message", fmt.Sprintf("%s %s %v %s", m.Topic, m.Key, m.Value == nil, m.Headers["content-type"]), "events.order k true text/csv")
	}
}

func TestRabbitMQQueueIsDeleted(t *testing.T) {
	t.Parallel()
	q, s := onRabbitMQ(t)
	i := s.start(subscribe.Config{}, s.note)
	s.produce(1, 1)
	s.await(1)
	q.expire()
	says(t, i.result(), "delete the queue billing.state")
	q.delete("billing.state")
	s.start(subscribe.Config{}, s.note).awaitReady(true)
	s.produce(1, 1)
	s.await(2)
}

func TestRabbitMQSaysWhyItDoesNotConsume(t *testing.T) {
	t.Parallel()
	q := newRabbitHost(t)
	s := newSubscription(t, q)
	explains := func(i *instance, want string) {
		eventually(t, "Ready says "+want, func() bool { return strings.Contains(fmt.Sprint(i.Ready()), want) })
	}
	i := s.run(joinOnRabbitMQ(strings.Replace(q.url, servers.RabbitPassword, "wrong", 1), s.config(subscribe.Config{}), s.note))
	explains(i, "username or password")
	i.stop()
	i = s.start(subscribe.Config{}, s.note)
	explains(i, "no exchange 'walferry'")
	q.declareExchange()
	i.awaitReady(true)

	// Several instances would share the keys of such a queue.
	arguments := amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": -1}
	_, err := q.channel.QueueDeclare("shared", true, false, false, false, arguments)
	must(t, err)
	says(t, s.run(q.consumer(subscribe.Config{Group: "shared", Topics: []string{"#"}}, s.note)).result(), "x-single-active-consumer")
}

// Bindings are deleted with their exchange, and RabbitMQ does not tell the consumer.
func TestRabbitMQExchangeCreatedAgain(t *testing.T) {
	t.Parallel()
	q, s := onRabbitMQ(t)
	i := s.start(subscribe.Config{}, s.note)
	i.awaitReady(true)
	must(t, q.channel.ExchangeDelete("walferry", false, false))
	i.awaitReady(false)
	says(t, i.Ready(), "no exchange 'walferry'")
	q.declareExchange()
	i.awaitReady(true)
	s.produce(1, 1)
	s.await(1)
	i.stop()
}
