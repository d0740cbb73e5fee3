// Package rabbitmq is the broker that publishes to RabbitMQ by AMQP 0-9-1. An event is delivered when RabbitMQ has confirmed its persistent
// message, and has not returned it. Queues cannot be read back.
//
// The traps of RabbitMQ and of its client:
//
//   - A message that no queue takes is confirmed like any other. Only with the flag mandatory is it returned first.
//   - The client hands over returns and confirms in different ways, and a return does not say which publication it belongs to.
//   - The client drops a return if its listener is not ready within seconds.
//   - The client's listener for confirms can turn a nack into an ack: it holds back one that comes early, and a later ack for several messages
//     covers it. Deferred confirmations are right.
//   - When a channel closes, all its deferred confirmations look like nacks. Their messages may be stored or not.
//   - A nack may come from one queue, while all others have taken the message. They get one more copy with each attempt.
//   - A missing exchange, a missing right and a message that is too large close the channel, and the error does not name the message.
//   - The server goes on with the messages after that one, and may confirm them with shifted numbers. So the connection is not used again.
//   - A transaction is not atomic: a queue may refuse one of its messages and take the next. So it cannot keep the order of a key.
//   - A message is routed at once, also in a transaction. Exchanges of plugins may keep it then, even if it is returned or rolled back.
//   - An alarm makes the server stop reading. The client's writes then block while they hold its locks, so only closing the socket ends them.
//   - A wrong password and a crash during the login look the same.
//
// test/integration/destinations/rabbitmq tests it on a real server, and examples/rabbitmq consumes its messages.
package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route/amqpfields"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

const (
	maxPending = 8192 // events that are not confirmed
	maxSent    = 2048 // those of them that RabbitMQ has
)

// Broker implements broker.Broker, broker.Authorizing, broker.Prepared and broker.Checked.
type Broker struct {
	Config     config.RabbitMQ
	MaxRecords int // the database's share of the unconfirmed events of the process; 0: no limit of its own
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	c, err := openChannel(ctx, b.Config)
	if err != nil {
		return nil, err
	}
	if err := c.conn.prepareReplay(ctx, b.Config.Exchange, cfg); err != nil {
		c.conn.close()
		return nil, err
	}
	limits := window.Limits{Pending: min(maxPending, cmp.Or(b.MaxRecords, maxPending)), Sent: maxSent, Answer: b.Config.ConfirmTimeout}
	return newSink(ctx, c, b.Config, cfg, limits), nil
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	traits := broker.Traits{Name: "RabbitMQ", SeparatesPrefixes: true}
	if login, err := b.Config.Load(); err == nil {
		traits.Name += " at " + login.Addr
	}
	return traits
}

// Prepare implements broker.Prepared. It creates the exchanges whose names are known. Queues and bindings belong to their consumers.
func (b Broker) Prepare(ctx context.Context, topics []string, did func(string)) error {
	c, err := connect(ctx, b.Config)
	if err != nil {
		return err
	}
	defer c.close()
	for _, t := range b.targets(topics) {
		if t.exchange == "" || t.open() {
			continue
		}
		switch created, err := c.create(ctx, t.exchange, nil); {
		case code(err) == amqp.AccessRefused:
			return broker.NewError(
				sink.Fatal, "give the user the permission configure on it, or let an administrator create it as a durable topic exchange",
				fmt.Errorf("create exchange %q: %w", t.exchange, reason(err)),
			)
		case err != nil:
			return c.explain(err)
		case created:
			did(fmt.Sprintf("created the exchange %s in RabbitMQ; events wait until a queue is bound to it", t.exchange))
		}
	}
	return nil
}

// target is an exchange, with the patterns of its routing keys.
type target struct {
	exchange string
	topics   []string
}

// open reports whether the name of the exchange is a pattern, because it depends on the event.
func (t target) open() bool { return strings.Contains(t.exchange, "*") }

func (b Broker) targets(topics []string) (all []target) {
	index := map[string]int{}
	template, _ := amqpfields.ParseExchange(b.Config.Exchange, new(decode.DefaultColumns())) // config.Parse has checked it
	for _, topic := range topics {
		exchange := template.Pattern(topic)
		if _, known := index[exchange]; !known {
			index[exchange], all = len(all), append(all, target{exchange: exchange})
		}
		all[index[exchange]].topics = append(all[index[exchange]].topics, topic)
	}
	return all
}

// Check implements broker.Checked.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	k := check{Broker: finding.Broker{Name: "RabbitMQ"}, maxRecord: cfg.Kafka.MaxRecord}
	var err error
	if k.connection, err = connect(ctx, b.Config); err != nil {
		k.Fail("connection", "walferry publishes the events there", err, "start RabbitMQ, or correct sink.rabbitmq.url")
		return k.Broker
	}
	defer k.close()
	k.Answered = true
	k.OK("connection", "RabbitMQ %v at %s, virtual host %s", k.Properties["version"], k.login.Addr, k.login.VHost)
	k.otherNodes(ctx, b.Config)
	k.queues(b.Config, topics)
	for _, t := range b.targets(topics) {
		if k.exchange(ctx, t) && !k.publishing(ctx, t) {
			break
		}
	}
	return k.Broker
}

// LetterPlace implements broker.Consumed.
func (Broker) LetterPlace() string { return "queue" }

// ListLetters implements broker.Consumed. A queue does not say what it has deleted.
func (b Broker) ListLetters(ctx context.Context, queue string, visit func(broker.Letter) error) (deleted int64, err error) {
	q, err := b.openLetters(ctx, queue)
	if err != nil {
		return 0, err
	}
	var all []broker.Letter // visit may block or end the process, so it runs when the queue has its messages again
	err = q.each(ctx, func(d *amqp.Delivery) (bool, error) {
		if group := headerOf(d, broker.LetterGroup); group != "" {
			millis, _ := strconv.ParseInt(headerOf(d, broker.LetterTimestamp), 10, 64)
			all = append(all, broker.Letter{
				Time: time.UnixMilli(millis).UTC(), By: group, Origin: headerOf(d, broker.LetterTopic),
				ID: headerOf(d, event.HeaderID), Reason: headerOf(d, broker.LetterError),
			})
		}
		return false, nil
	})
	q.close()
	for _, l := range all {
		if err := visit(l); err != nil {
			return 0, err
		}
	}
	return 0, err
}

// ReplayLetters implements broker.Consumed. It moves the letters to the queue of the group, which has the group's name.
func (b Broker) ReplayLetters(ctx context.Context, queue, group string, _ func(broker.Letter)) (broker.Replayed, error) {
	result := broker.Replayed{Topic: group}
	q, err := b.openLetters(ctx, queue)
	if err != nil {
		return result, err
	}
	defer q.close()
	if _, err := q.inspect(ctx, group); code(err) == amqp.NotFound || len(group) > config.MaxShortString {
		return result, hint.Errorf("check --group, and start the consumer, which creates the queue", "consumer group %q has no queue", group)
	}
	err = q.each(ctx, func(d *amqp.Delivery) (bool, error) {
		if headerOf(d, broker.LetterGroup) != group {
			return false, nil
		}
		if err := q.copy(ctx, d, group); err != nil {
			return false, err
		}
		result.Sent++
		return true, nil
	})
	return result, err
}

func (b Broker) openLetters(ctx context.Context, queue string) (*letters, error) {
	if queue == "" || !isShort(queue) {
		return nil, hint.Errorf(broker.NameThePlace, "%q is not the name of a queue", queue)
	}
	c, err := connect(ctx, b.Config)
	if err != nil {
		return nil, err
	}
	q := &letters{connection: c, name: queue}
	if err := q.open(ctx); err != nil {
		c.close()
		return nil, err
	}
	return q, nil
}

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error) {
	unchecked = "RabbitMQ's topic permissions"
	for i, t := range b.targets(topics) {
		switch {
		case t.open():
			return "the permission to publish to the exchanges that the rows name", nil
		case i == maxProbes:
			return fmt.Sprintf("%s, and the exchanges after the first %d", unchecked, maxProbes), nil
		case t.exchange != "" && !strings.Contains(b.Config.Exchange, "{topic}"):
			t.exchange = prefix + t.exchange
		}
		c, err := connect(ctx, b.Config)
		if err != nil {
			return "", err
		}
		alarm, err := c.probe(ctx, address{t.exchange, t.topics[0]}, 0)
		switch {
		case alarm != "":
			return "", errors.New(alarm)
		case code(err) == amqp.NotFound && createsForReplay(prefix, b.Config.Exchange):
			unchecked += ", and the permission to create exchange " + t.exchange
		case code(err) == amqp.NotFound, code(err) == amqp.AccessRefused:
			return "", c.blame(t.exchange, err)
		case err != nil:
			return fmt.Sprintf("the permission to publish to RabbitMQ: %v", reason(err)), nil
		}
	}
	return unchecked, nil
}
