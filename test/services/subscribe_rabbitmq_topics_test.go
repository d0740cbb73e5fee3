//go:build rabbitmq

package services

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
)

const (
	orderTopic   = "events.order"
	paymentTopic = "events.payment"
	refundTopic  = "events.refund"
)

// rollout is the group billing, whose instances have different topics.
type rollout struct {
	*subscription
	q    *rabbitQueue
	log  *logbook
	opts rabbitmq.Options
}

// newRollout connects with the permissions of the package's documentation.
func newRollout(t *testing.T) *rollout {
	t.Helper()
	q := newRabbitHost(t)
	q.declareExchange()
	url := q.addUser("billing", manual(t, "consume/rabbitmq/rabbitmq.go", "# Permissions"))
	return &rollout{newSubscription(t, q), q, new(logbook), rabbitmq.Options{URL: url}}
}

// deploy starts an instance whose handler must get only its topics.
func (r *rollout) deploy(topics ...string) *instance {
	r.t.Helper()
	return r.deployWith(subscribe.Config{Topics: topics}, r.only(topics...))
}

func (r *rollout) deployWith(cfg subscribe.Config, handle subscribe.Handler) *instance {
	r.t.Helper()
	cfg.Group = "billing"
	cfg.Log = r.log.logger()
	i := r.run(rabbitmq.New(cfg, handle, r.opts))
	eventually(r.t, "the instance is ready", func() bool { return i.Ready() == nil || len(i.Status()) > 0 })
	return i
}

func (r *rollout) only(topics ...string) subscribe.Handler {
	return func(ctx context.Context, m event.Message) error {
		if !slices.Contains(topics, m.Topic) {
			r.t.Errorf("the handler of %v got an event of %s", topics, m.Topic)
		}
		return r.note(ctx, m)
	}
}

// write publishes events to the topics in turn. The key of each is its number modulo keys.
func (r *rollout) write(events, keys int, topics ...string) {
	for n := range events {
		r.writeOne(topics[n%len(topics)], strconv.Itoa(r.sent%keys))
	}
	r.q.flush()
}

func (r *rollout) writeOne(topic, key string) {
	id := strconv.Itoa(r.sent)
	r.sent++
	r.q.publish("walferry", topic, amqp.Publishing{MessageId: id, Body: []byte(id), Headers: amqp.Table{"walferry-key": key}})
}

func (r *rollout) logLacks(text string) {
	r.t.Helper()
	if strings.Contains(r.log.String(), text) {
		r.t.Errorf("the log has %q:\n%s", text, r.log)
	}
}

// The keys have events of both topics, and keep their order.
func TestRabbitMQDeployAddsATopic(t *testing.T) {
	t.Parallel()
	for name, topics := range map[string][]string{"by name": {orderTopic, paymentTopic}, "star": {"events.*"}, "hash": {"#"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRollout(t)
			old := []*instance{r.deploy(orderTopic), r.deploy(orderTopic)}
			r.write(5, 5, orderTopic)
			r.await(5)
			next := r.deployWith(subscribe.Config{Topics: topics}, r.only(orderTopic, paymentTopic))
			r.write(60, 5, paymentTopic, orderTopic)
			r.await(65)
			for _, i := range append(old, next) {
				i.stop()
			}
			r.once(65)
			r.logLacks("level=WARN")
		})
	}
}

// Each instance has a topic that the other lacks, and the queue holds more than one instance takes at a time.
func TestRabbitMQDeployReplacesATopic(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	var all []*instance
	for _, topics := range [][]string{{orderTopic, refundTopic}, {orderTopic, paymentTopic}} {
		all = append(all, r.deployWith(subscribe.Config{Topics: topics, MaxRecords: 100}, r.only(topics...)))
	}
	r.write(600, 600, orderTopic, paymentTopic, refundTopic)
	r.await(600)
	for n := range 6 {
		r.writeOne([]string{paymentTopic, refundTopic}[n%2], "one key")
	}
	r.await(606)
	for _, i := range all {
		i.stop()
	}
	r.once(606)
	r.logLacks("handled alone") // a hand-over is no crash
}

// A rollback removes a topic, and the next deploy brings it back. Its events are more than the prefetch count.
func TestRabbitMQDeployRemovesATopic(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	both := r.deploy(orderTopic, paymentTopic)
	rolledBack := r.deploy(orderTopic)
	r.write(10, 5, paymentTopic, orderTopic)
	r.await(10)
	both.stop()
	for n := range 2500 {
		r.writeOne(paymentTopic, fmt.Sprint("payment ", n%5))
	}
	r.write(10, 5, orderTopic)
	r.await(20)
	rolledBack.awaitStatus("no lag", func(status subscribe.Status) bool { return status.Lag == 0 })
	r.log.await(t, "queue=billing.topics.events.payment")
	rolledBack.stop()
	r.once(20)

	again := r.deploy(orderTopic, paymentTopic)
	r.await(2520)
	again.stop()
	r.once(2520)
}

// The queue of a removed topic is full, and a policy makes it refuse more.
func TestRabbitMQLeftoversFillTheirQueue(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.q.setPolicy(rejectPublish + `, {<<"max-length">>, 100}`)
	r.deploy(orderTopic, paymentTopic).stop()
	r.deploy(orderTopic)
	for round := range 6 {
		r.write(40, 1, paymentTopic)
		r.write(1, 1, orderTopic)
		r.await(round + 1)
	}
	r.log.await(t, "so they are dropped")
}

// The old instance has stopped before the new one starts. An order waits behind a leftover of its key, but not forever.
func TestRabbitMQLeftoversOfAWildcard(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy("events.#").stop()
	r.write(14, 1, paymentTopic, orderTopic)
	r.deploy(orderTopic)
	r.await(7)
	r.once(7)
}

func TestRabbitMQInstanceWithATopicIsBrieflyAway(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	old := r.deploy(orderTopic)
	var away atomic.Bool
	sockets := make(chan net.Conn, 100)
	r.opts.Client.Dial = func(network, addr string) (net.Conn, error) {
		if away.Load() {
			return nil, errors.New("the network is down")
		}
		socket, err := new(net.Dialer).DialContext(t.Context(), network, addr)
		if err == nil {
			sockets <- socket
		}
		return socket, err
	}
	next := r.deploy(orderTopic, paymentTopic)
	away.Store(true)
	for len(sockets) > 0 {
		must(t, (<-sockets).Close())
	}
	next.awaitReady(false)
	r.write(30, 5, paymentTopic, orderTopic)
	r.writeOne(orderTopic, "another key")
	r.await(1)
	old.awaitStatus("the others count as lag", func(status subscribe.Status) bool { return status.Lag > 0 })
	away.Store(false)
	r.await(31)
	r.once(31)
}

// The instance that lacks the topic has the queue between two crashes, and must not reset their count.
func TestRabbitMQHandOverPassesACrashOn(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy(orderTopic)
	r.deploy(orderTopic, paymentTopic)
	r.q.publish("", "billing.state", amqp.Publishing{Body: []byte(`{"prefetch":2000,"owner":"crashed","note":"1,,,0"}`)})
	r.q.flush()
	r.write(1, 1, paymentTopic)
	r.await(1)
	says(t, errors.New(r.log.String()), "a record is handled alone")
}

func TestRabbitMQBindingsMadeByHand(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy(orderTopic, paymentTopic).stop()
	r.q.delete("billing.topics.events.payment") // the group forgets that it has made this binding
	must(t, r.q.channel.QueueBind("billing", "other.#", "walferry", false, nil))
	i := r.deployWith(subscribe.Config{Topics: []string{orderTopic}}, r.note)
	r.write(300, 7, "other.a", orderTopic, "other.b", paymentTopic)
	r.await(300)
	i.stop()
	r.once(300)
}

// The instance stops looking for a queue of each new routing key, but still knows the topics of the list.
func TestRabbitMQBindingByHandWithManyTopics(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy(orderTopic, paymentTopic).stop()
	must(t, r.q.channel.QueueBind("billing", "other.#", "walferry", false, nil))
	var others []string
	for n := range 1000 {
		others = append(others, fmt.Sprint("other.", n))
	}
	r.deployWith(subscribe.Config{Topics: []string{orderTopic}}, r.only(others...))
	r.write(1000, 7, others...)
	r.await(1000)
	r.write(5, 5, paymentTopic)
	r.awaitLeftovers(paymentTopic, 5)
}

// A list that cannot be read does not prove that a binding was made by hand.
func TestRabbitMQListOfTopicsIsInUse(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.q.setPolicy(`{<<"consumer-timeout">>, 1800000}`) // RabbitMQ's default, which the shared server has shortened
	r.deploy(orderTopic)
	r.deploy(orderTopic, paymentTopic)
	var list amqp.Delivery
	eventually(t, "the list is taken", func() (ok bool) {
		var err error
		list, ok, err = r.q.channel.Get("billing.topics", false)
		must(t, err)
		return ok
	})
	r.write(3, 1, paymentTopic)
	r.log.await(t, "holds the group's list of topics")
	must(t, list.Nack(false, true))
	r.await(3)
}

// Instances with different topics begin the list at the same time.
func TestRabbitMQInstancesStartTogether(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	topics := []string{orderTopic, paymentTopic, refundTopic, "events." + strings.Repeat("long", 62)}
	var all []*instance
	for _, topic := range topics {
		cfg := subscribe.Config{Group: "billing", Topics: []string{topic}, Log: r.log.logger()}
		all = append(all, r.run(rabbitmq.New(cfg, r.only(topic), r.opts)))
	}
	for _, i := range all {
		i.awaitReady(true)
	}
	r.write(40, 40, topics...)
	r.await(40)
}

func TestRabbitMQReplayedLetterFindsItsTopic(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy(orderTopic)
	var fixed atomic.Bool
	cfg := subscribe.Config{Topics: []string{paymentTopic}, Attempts: 1, DeadLetters: "billing.dead"}
	r.deployWith(cfg, r.failUntil(&fixed))
	r.write(1, 1, paymentTopic)
	eventually(t, "a dead letter", func() bool { return r.q.length("billing.dead") == 1 })
	fixed.Store(true)
	r.write(1, 2, orderTopic) // the first instance takes the queue back
	r.await(1)
	d, _, err := r.q.channel.Get("billing.dead", true)
	must(t, err)
	r.q.publish("", "billing", amqp.Publishing{Headers: d.Headers, Body: d.Body})
	r.await(2)
}

// A key that keeps failing does not keep the queue from the instance that has the new topic.
func TestRabbitMQHandOverWithAFailingKey(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	cfg := subscribe.Config{Topics: []string{orderTopic}, MaxBackoff: time.Second}
	r.deployWith(cfg, func(context.Context, event.Message) error { return errors.New("a bug") })
	r.deploy(orderTopic, paymentTopic)
	r.write(4, 2, orderTopic, paymentTopic)
	r.await(4)
}

// A new topic cannot be recorded during an alarm, but it is bound, and the queue is emptied. The alarm concerns the whole server.
func TestRabbitMQAddsATopicDuringAnAlarm(t *testing.T) {
	r := newRollout(t)
	r.deploy(orderTopic).stop()
	r.write(5, 5, orderTopic)
	must(t, r.q.server.Alarm(t.Context(), true))
	defer func() { must(t, r.q.server.Alarm(t.Context(), false)) }()
	i := r.deployWith(subscribe.Config{Topics: []string{orderTopic, paymentTopic, "*.refund"}}, r.note)
	r.await(5)
	says(t, i.Ready(), "alarm")
	for range 5 { // these wait for the end of the alarm, as walferry does
		r.writeOne(paymentTopic, "payment")
		r.writeOne(refundTopic, "refund")
	}
	must(t, r.q.server.Alarm(t.Context(), false))
	i.awaitReady(true)
	r.await(15)
}

// An instance has bound a topic during an alarm, and was stopped before it could record it.
func TestRabbitMQTopicIsKnownByItsQueue(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy(orderTopic, paymentTopic).stop()
	r.q.delete("billing.topics")
	r.deploy(orderTopic)
	r.write(5, 5, paymentTopic)
	r.awaitLeftovers(paymentTopic, 5)
}

// Leftovers cannot move during an alarm, and fill the prefetch count. The alarm concerns the whole server.
func TestRabbitMQLeftoversDuringAnAlarm(t *testing.T) {
	r := newRollout(t)
	r.deploy(orderTopic, paymentTopic).stop()
	r.write(20, 5, paymentTopic)
	r.write(5, 5, orderTopic)
	r.q.publish("", "billing.topics."+paymentTopic, amqp.Publishing{Body: []byte("25"), Headers: amqp.Table{
		subscribe.HeaderTopic: paymentTopic, "walferry-key": "kept earlier",
	}})
	r.q.flush()
	must(t, r.q.server.Alarm(t.Context(), true))
	defer func() { must(t, r.q.server.Alarm(t.Context(), false)) }()
	i := r.deployWith(subscribe.Config{Topics: []string{orderTopic}, MaxRecords: 10}, r.only(orderTopic))
	eventually(t, "Ready says why", func() bool { return strings.Contains(fmt.Sprint(i.Ready()), "alarm") })
	r.log.await(t, "no running instance has the topic "+paymentTopic)
	r.deploy(orderTopic, paymentTopic)
	r.await(25)
}

func (r *rollout) awaitLeftovers(topic string, events int) {
	r.t.Helper()
	eventually(r.t, "the leftovers are in their queue", func() bool { return r.q.length("billing.topics."+topic) == events })
}

// The refunds stay in their queue, in order, while an instance takes the payments from it.
func TestRabbitMQLeftoversReturnToAnyEntry(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ before, after []string }{
		"name to wildcard":     {[]string{paymentTopic, refundTopic}, []string{"*.payment"}},
		"wildcard to name":     {[]string{"events.*"}, []string{paymentTopic}},
		"wildcard to wildcard": {[]string{"events.*"}, []string{"*.payment"}},
		"two entries":          {[]string{"events.*", paymentTopic}, []string{paymentTopic, "*.payment"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRollout(t)
			r.deploy(c.before...).stop()
			r.write(600, 2, paymentTopic, refundTopic)
			lacking := r.deploy(orderTopic)
			r.log.await(t, "are kept")
			lacking.awaitStatus("no lag", func(status subscribe.Status) bool { return status.Lag == 0 })
			lacking.stop()
			payments := r.deployWith(subscribe.Config{Topics: c.after}, r.only(paymentTopic))
			r.await(300)
			payments.stop()
			all := r.deployWith(subscribe.Config{Topics: []string{"events.*"}}, r.note)
			r.await(600)
			all.stop()
			r.once(600)
		})
	}
}

// A wildcard that was rolled back also claims the events of a binding by hand. The guide's step brings them back.
func TestRabbitMQBindingByHandUnderAFormerWildcard(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.deploy("events.*").stop()
	must(t, r.q.channel.QueueBind("billing", paymentTopic, "walferry", false, nil))
	r.deploy(orderTopic)
	r.write(5, 5, paymentTopic)
	r.awaitLeftovers("events.*", 5)
	r.log.await(t, "add it to Config.Topics")
	r.deploy(orderTopic, paymentTopic)
	r.await(5)
	r.write(5, 5, paymentTopic)
	r.await(10)
	r.once(10)
}

// Each event of the key needs a hand-over, which takes no new connection.
func TestRabbitMQHandsOverForEachEvent(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	var dials atomic.Int32
	r.opts.Client.Dial = func(network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(t.Context(), network, addr)
	}
	r.deploy(orderTopic)
	r.deploy(paymentTopic)
	r.write(40, 1, orderTopic, paymentTopic)
	r.await(40)
	r.once(40)
	equal(t, "connections", dials.Load(), 4)
}

// The attempts take longer than an event waits for a hand-over.
func TestRabbitMQHandOverWaitsForADeadLetter(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	var calls atomic.Int32
	cfg := subscribe.Config{Topics: []string{orderTopic}, Attempts: 13, DeadLetters: "billing.dead"}
	r.deployWith(cfg, func(context.Context, event.Message) error {
		calls.Add(1)
		return subscribe.RetryAfter(time.Second, errors.New("a bug"))
	})
	r.deploy(paymentTopic)
	r.write(2, 2, orderTopic, paymentTopic)
	r.await(1)
	equal(t, "dead letters", r.q.length("billing.dead"), 1)
	equal(t, "calls", calls.Load(), 13)
}

// The queue of the group refuses a part of a batch.
func TestRabbitMQLeftoversReturnToAFullQueue(t *testing.T) {
	t.Parallel()
	r := newRollout(t)
	r.opts.QueueArguments = amqp.Table{"x-overflow": "reject-publish", "x-max-length": 200}
	r.deploy(paymentTopic).stop()
	for n := range 1500 {
		headers := amqp.Table{subscribe.HeaderTopic: paymentTopic, "walferry-key": strconv.Itoa(n % 200)}
		r.q.publish("", "billing.topics."+paymentTopic, amqp.Publishing{Body: []byte(strconv.Itoa(n)), Headers: headers})
	}
	r.q.flush()
	refused := make(chan struct{})
	i := r.deployWith(subscribe.Config{Topics: []string{paymentTopic}, MaxRecords: 10}, func(ctx context.Context, m event.Message) error {
		select {
		case <-refused:
		case <-ctx.Done():
		}
		return r.note(ctx, m)
	})
	r.log.await(t, "may be full")
	close(refused)
	r.await(1500)
	i.stop()
	r.once(1500)
}

func TestRabbitMQWithoutQueuesForTopics(t *testing.T) {
	t.Parallel()
	const exact, all = `billing|billing\.state`, `billing.*`
	limit := func(queues int) func(*rabbitQueue) {
		return func(q *rabbitQueue) {
			const set = `ok = rabbit_vhost_limit:set(<<%q>>, [{<<"max-queues">>, %d}], <<"test">>)`
			must(q.t, q.server.Eval(q.t.Context(), fmt.Sprintf(set, path.Base(q.url), queues)))
		}
	}
	permit := func(configure, read string) func(*rabbitQueue) {
		return func(q *rabbitQueue) {
			q.permit(path.Base(q.url)+"-billing", "^("+configure+")$", `^(billing|amq\.default)$`, "^("+read+"|walferry)$")
		}
	}
	for name, restrict := range map[string]func(*rabbitQueue){
		"no room for the list":  limit(2),
		"no room for a topic":   limit(3),
		"exact names":           permit(exact, exact),
		"exact names for reads": permit(all, exact),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRollout(t)
			restrict(r.q)
			r.deploy(orderTopic, paymentTopic).stop()
			equal(t, "warnings", strings.Count(r.log.String(), "level=WARN"), 1)
			r.write(10, 5, orderTopic, paymentTopic)
			r.deployWith(subscribe.Config{Topics: []string{orderTopic}}, r.note)
			r.await(10)
		})
	}
}
