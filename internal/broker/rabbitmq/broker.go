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
//   - An alarm makes the server stop reading. The client's writes then block while they hold its locks, so only closing the socket ends them.
//   - A wrong password and a crash during the login look the same.
package rabbitmq

import (
	"context"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/broker/window"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

const (
	maxPending = 8192 // events that are not confirmed
	maxSent    = 2048 // those of them that RabbitMQ has
)

// Broker implements broker.Broker, broker.Prepared and broker.Checked.
type Broker struct {
	Config config.RabbitMQ
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	if cfg.Route.TopicPrefix != "" { // a replay makes no dead letters, and its routing keys are new
		b.Config.OnUnroutable = "wait"
	}
	c, err := connect(ctx, b.Config)
	if err != nil {
		return nil, err
	}
	l, err := newLink(ctx, c, b.Config, cfg.Route)
	if err != nil {
		c.close()
		return nil, err
	}
	l.start(window.New(cfg, window.Limits{Pending: maxPending, Sent: maxSent, Answer: b.Config.ConfirmTimeout}, l))
	if b.Config.OnUnroutable == config.DeadLetter {
		return &trying{Sink: l.sink, link: l, router: route.New(cfg.Route), taken: map[string]bool{}}, nil
	}
	return l.sink, nil
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	login, err := b.Config.Load()
	if err != nil {
		return broker.Traits{Name: "RabbitMQ"}
	}
	return broker.Traits{Name: "RabbitMQ at " + login.Addr}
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
		err := c.find(ctx, t.exchange)
		if code(err) != amqp.NotFound {
			if err != nil && code(err) != amqp.AccessRefused { // a user who may only write cannot always look
				return c.explain(err)
			}
			continue
		}
		if err := c.declare(ctx, t.exchange, amqp.ExchangeTopic); code(err) == amqp.AccessRefused {
			return broker.NewError(
				sink.Fatal, "give the user the permission configure on it, or let an administrator create it as a durable topic exchange",
				fmt.Errorf("create exchange %q: %w", t.exchange, reason(err)),
			)
		} else if err != nil {
			return c.explain(err)
		}
		did(fmt.Sprintf("created the exchange %s in RabbitMQ; events wait until a queue is bound to it", t.exchange))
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
	for _, topic := range topics {
		exchange := b.Config.ExchangeOf(topic)
		if _, known := index[exchange]; !known {
			index[exchange], all = len(all), append(all, target{exchange: exchange})
		}
		all[index[exchange]].topics = append(all[index[exchange]].topics, topic)
	}
	return all
}
