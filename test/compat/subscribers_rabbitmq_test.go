//go:build rabbitmq

package compat

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// rabbit starts the server when the first test needs it.
var rabbit = sync.OnceValues(func() (*servers.Rabbit, error) {
	server, err := servers.RabbitMQ(context.Background(), servers.RabbitOptions{})
	if err == nil {
		site.AtExit(server.Close)
	}
	return server, err
})

// groupQueues has the exchange through which each queue of the group gets its messages.
var groupQueues = map[string]string{"billing": "walferry", "billing.state": "", "billing.dead": ""}

type rabbitGroup struct {
	t    *testing.T
	url  string
	conn *amqp.Connection
}

func newRabbitGroup(t *testing.T) group {
	url := must(must(rabbit())(t).VHost(t.Context()))(t)
	conn := must(amqp.Dial(url))(t)
	t.Cleanup(func() { conn.Close() })
	w := newWorld(t)
	w.prefix = "shop."
	w.sink = fmt.Sprintf("rabbitmq: {url: %q}", url)
	return group{w, rabbitGroup{t, url, conn}}
}

func (r rabbitGroup) address() string { return r.url }

// peek returns the messages of a queue, and leaves them there. It first waits until those of an ended consumer
// have returned.
func (r rabbitGroup) peek(queue string) (all []message) {
	channel := must(r.conn.Channel())(r.t)
	defer channel.Close()
	var count int
	site.Await(r.t, "the messages of "+queue, func() error {
		found := must(channel.QueueDeclarePassive(queue, true, false, false, false, nil))(r.t)
		count = found.Messages
		if found.Consumers > 0 || count == 0 {
			return fmt.Errorf("got %d consumers and %d messages", found.Consumers, count)
		}
		return nil
	})
	deliveries := must(channel.Consume(queue, "", false, false, false, false, nil))(r.t)
	for range count {
		var d amqp.Delivery
		select {
		case d = <-deliveries:
		case <-time.After(site.Patience):
			r.t.Fatalf("got %d messages of %s, want %d", len(all), queue, count)
		}
		m := message{Subject: d.RoutingKey, Headers: map[string][]string{}, Data: d.Body}
		m.Properties = &properties{ID: d.MessageId, Type: d.Type, ContentType: d.ContentType, Time: d.Timestamp.UTC()}
		for name, value := range d.Headers {
			if !strings.HasPrefix(name, "x-") { // the queue adds these
				m.Headers.Set(name, value.(string))
			}
		}
		all = append(all, m)
	}
	return all
}

func (r rabbitGroup) state() string {
	states := r.peek("billing.state")
	return string(states[len(states)-1].Data)
}

func (r rabbitGroup) dump() map[string][]message {
	all := map[string][]message{}
	for queue := range groupQueues {
		all[queue] = r.peek(queue)
	}
	return all
}

func (r rabbitGroup) restore(all map[string][]message) {
	for queue, exchange := range groupQueues {
		r.publish(exchange, all[queue])
	}
}

// publish sends messages with their subjects as routing keys.
func (r rabbitGroup) publish(exchange string, messages []message) {
	channel := must(r.conn.Channel())(r.t)
	defer channel.Close()
	check(r.t, channel.Confirm(false))

	for _, m := range messages {
		p := amqp.Publishing{
			Headers: amqp.Table{}, Body: m.Data,
			MessageId: m.Properties.ID, Type: m.Properties.Type,
			ContentType: m.Properties.ContentType, Timestamp: m.Properties.Time,
		}
		for name := range m.Headers {
			p.Headers[name] = m.Headers.Get(name)
		}
		if !must(channel.PublishWithDeferredConfirm(exchange, m.Subject, false, false, p))(r.t).Wait() {
			r.t.Fatalf("RabbitMQ has refused a message for %s", m.Subject)
		}
	}
}

// Only this test has the arguments of the release's queues, which today's consumer must declare alike.
func TestConsumerOnRabbitMQIsUpgradedAndRolledBack(t *testing.T) {
	testGroupIsUpgradedAndRolledBack(t, newRabbitGroup)
}

func TestRecordedConsumerOnRabbitMQ(t *testing.T) {
	testRecordedGroup(t, "rabbitmq", newRabbitGroup, `"prefetch"`, `"owner"`, `"note"`)
}
