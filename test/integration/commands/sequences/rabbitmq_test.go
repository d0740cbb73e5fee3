package sequences

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// rabbit has an exchange and a queue, both with the name of the world. walferry's state is in Postgres.
type rabbit struct {
	w       *world
	url     string
	channel *amqp.Channel
}

// rabbitBrokers is like kafkaBrokers. The server must be installed, so no seed chooses it by default.
func rabbitBrokers(t *testing.T) func(*world) broker {
	start := whenNeeded(t, func() (*servers.Rabbit, error) { return servers.RabbitMQ(t.Context(), servers.RabbitOptions{}) })
	return func(w *world) broker {
		server, err := start()
		w.story.check(err)
		conn, err := amqp.Dial(server.URL())
		w.story.check(err)
		w.cleanups = append(w.cleanups, func() { _ = conn.Close() })
		channel, err := conn.Channel()
		w.story.check(err)
		w.story.check(channel.ExchangeDeclare(w.name, amqp.ExchangeTopic, true, false, false, false, nil))
		_, err = channel.QueueDeclare(w.name, true, false, false, false, nil)
		w.story.check(err)
		w.story.check(channel.QueueBind(w.name, "#", w.name, false, nil))
		return &rabbit{w: w, url: server.URL(), channel: channel}
	}
}

func (*rabbit) shared() bool   { return true }
func (*rabbit) readable() bool { return false }

func (*rabbit) supports(o option) bool {
	return o != exactlyOnce && o != compacted && o != twoPartitions
}

func (r *rabbit) configure(config object) {
	config["sink"].(object)["rabbitmq"] = object{"url": r.url, "exchange": r.w.name}
}

func (r *rabbit) read() (messages []message) {
	for {
		got, ok, err := r.channel.Get(r.w.name, true)
		r.w.story.check(err)
		if !ok {
			return messages
		}
		headers := map[string]string{}
		for name, value := range got.Headers {
			headers[name] = fmt.Sprint(value)
		}
		messages = append(messages, keyedByHeader(got.RoutingKey, headers, got.Body))
	}
}
