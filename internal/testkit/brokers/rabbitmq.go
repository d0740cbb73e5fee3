package brokers

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

type rabbit struct {
	site     *site.Site
	server   *servers.Rabbit
	url      string
	messages []site.Message
}

var sharedRabbit = sync.OnceValues(func() (*servers.Rabbit, error) {
	server, err := servers.RabbitMQ(context.Background(), servers.RabbitOptions{}) //nolint:forbidigo // it outlives each test
	if err == nil {
		site.AtExit(server.Close)
	}
	return server, err
})

// RabbitMQ returns a virtual host on the server that the tests of this process share.
func RabbitMQ(s *site.Site) site.Broker {
	server, err := sharedRabbit()
	s.Check(err)
	return newVHost(s, server)
}

// BreakableRabbitMQ starts a server for one Site. crash kills it, and starts it again.
func BreakableRabbitMQ(s *site.Site) (_ site.Broker, crash func()) {
	server, err := servers.RabbitMQ(s.T.Context(), servers.RabbitOptions{})
	s.Check(err)
	s.T.Cleanup(func() { _ = server.Close() })
	return newVHost(s, server), func() { s.Check(server.Restart(s.T.Context())) }
}

func newVHost(s *site.Site, server *servers.Rabbit) *rabbit {
	url, err := server.VHost(s.T.Context())
	s.Check(err)
	s.T.Cleanup(func() {
		if strings.Contains(s.Said(), servers.RabbitPassword) {
			s.T.Error("walferry has printed the password")
		}
	})
	return &rabbit{site: s, server: server, url: url}
}

func (r *rabbit) Keys() site.Keys { return site.Keys{Sink: "rabbitmq: {url: '" + r.url + "'}"} }

func (r *rabbit) Address() string { return r.url }

const allEvents = "all" // the queue

// with calls do with a new channel, so it works after a restart.
func (r *rabbit) with(do func(*amqp.Channel) error) {
	r.site.T.Helper()
	conn, err := amqp.Dial(r.url)
	r.site.Check(err)
	defer conn.Close() //nolint:errcheck // the server has answered everything
	channel, err := conn.Channel()
	r.site.Check(err)
	_, err = channel.QueueDeclare(allEvents, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	r.site.Check(err)
	r.site.Check(do(channel))
}

func (r *rabbit) Listen() {
	r.with(func(channel *amqp.Channel) error {
		const replays = "replay.walferry"
		return errors.Join(channel.ExchangeDeclare(replays, amqp.ExchangeTopic, true, false, false, false, nil),
			channel.QueueBind(allEvents, "#", "walferry", false, nil), channel.QueueBind(allEvents, "#", replays, false, nil))
	})
	r.site.Check(r.server.Settle(r.site.T.Context()))
}

func (r *rabbit) Messages() []site.Message {
	r.site.T.Helper()
	r.with(func(channel *amqp.Channel) error {
		return ReadQueue(channel, allEvents, func(d amqp.Delivery) {
			m := site.Message{Topic: d.RoutingKey, Value: string(d.Body), Headers: map[string]string{"id": d.MessageId}}
			for name, value := range d.Headers {
				m.Headers[name] = fmt.Sprint(value)
			}
			m.Key = m.Headers["walferry-key"]
			r.messages = append(r.messages, m)
		})
	})
	return r.messages
}

// ReadQueue consumes a queue until it is empty. It never takes more than it visits, so no message returns to the queue in another place.
func ReadQueue(channel *amqp.Channel, queue string, visit func(amqp.Delivery)) error {
	for {
		d, ok, err := channel.Get(queue, true)
		if !ok {
			return err
		}
		visit(d)
		if d.MessageCount > 10 {
			if err := readBatch(channel, queue, min(int(d.MessageCount), 1000), visit); err != nil {
				return err
			}
		}
	}
}

// readBatch consumes n messages that the queue has. It acknowledges them after the consumer has ended, so the server sends no more.
func readBatch(channel *amqp.Channel, queue string, n int, visit func(amqp.Delivery)) error {
	const consumer = "batch"
	if err := channel.Qos(n, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, consumer, false, false, false, false, nil)
	if err != nil {
		return err
	}
	var last amqp.Delivery
	for got := range n {
		select {
		case last = <-deliveries:
		case <-time.After(site.Patience):
			last = amqp.Delivery{}
		}
		if last.DeliveryTag == 0 {
			return fmt.Errorf("queue %s: got %d of %d messages", queue, got, n)
		}
		visit(last)
	}
	return errors.Join(channel.Cancel(consumer, false), last.Ack(true))
}
