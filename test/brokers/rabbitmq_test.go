//go:build rabbitmq

package brokers

import (
	"context"
	"strings"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func init() { kinds = append(kinds, kind{name: "rabbitmq", start: startRabbit}) }

type rabbitServer struct {
	*site.Site
	rabbit   *servers.Rabbit
	vhost    string
	messages []message
}

func newRabbit() (*servers.Rabbit, error) {
	rabbit, err := servers.RabbitMQ(context.Background(), servers.RabbitOptions{})
	if err == nil {
		site.AtExit(rabbit.Close)
	}
	return rabbit, err
}

var sharedRabbit = sync.OnceValues(newRabbit)

func startRabbit(s *site.Site, breakable bool) server {
	start := sharedRabbit
	if breakable {
		start = newRabbit
	}
	rabbit, err := start()
	s.Check(err)
	vhost, err := rabbit.VHost(s.T.Context())
	s.Check(err)
	s.T.Cleanup(func() {
		if strings.Contains(s.Said(), servers.RabbitPassword) {
			s.T.Error("walferry has printed the password")
		}
	})
	return &rabbitServer{Site: s, rabbit: rabbit, vhost: vhost}
}

func (r *rabbitServer) url() string { return r.vhost }

func (r *rabbitServer) crash() { r.Check(r.rabbit.Restart(r.T.Context())) }

// with calls do with a channel, and with the number of messages in the queue all.
func (r *rabbitServer) with(do func(ch *amqp.Channel, ready int)) {
	conn, err := amqp.Dial(r.vhost)
	r.Check(err)
	defer conn.Close()
	ch, err := conn.Channel()
	r.Check(err)
	queue, err := ch.QueueDeclare("all", true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	r.Check(err)
	do(ch, queue.Messages)
}

func (r *rabbitServer) listen() {
	r.with(func(ch *amqp.Channel, _ int) { r.Check(ch.QueueBind("all", "#", "walferry", false, nil)) })
	r.Check(r.rabbit.Settle(r.T.Context()))
}

// received takes one message at a time, so that none returns to the queue in another place.
func (r *rabbitServer) received() []message {
	r.with(func(ch *amqp.Channel, ready int) {
		for range ready {
			m, ok, err := ch.Get("all", true)
			if r.Check(err); ok {
				r.messages = append(r.messages, message{m.RoutingKey, m.MessageId, m.Body})
			}
		}
	})
	return r.messages
}
