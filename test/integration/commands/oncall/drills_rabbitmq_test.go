//go:build prometheus && rabbitmq

package oncall

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func init() { drilled["rabbitmq"] = startRabbit }

func startRabbit(t *testing.T) broker {
	rabbit, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = rabbit.Close() })
	// withQueue calls do with a queue that takes all events of the deployment.
	withQueue := func(d *drill, do func(*amqp.Channel)) {
		conn, err := amqp.Dial(rabbit.URL())
		d.Check(err)
		defer conn.Close()
		ch, err := conn.Channel()
		d.Check(err)
		_, err = ch.QueueDeclare(d.Name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
		d.Check(err)
		do(ch)
	}
	return broker{
		pid: rabbit.PID(),
		deploy: func(deploy func(options) *drill) *drill {
			d := deploy(options{sink: "sink: {rabbitmq: {url: '" + rabbit.URL() + "'}}"})
			withQueue(d, func(ch *amqp.Channel) { d.Check(ch.QueueBind(d.Name, d.Name+".#", "walferry", false, nil)) })
			d.Check(rabbit.Settle(t.Context()))
			return d
		},
		check: func(d *drill) {
			d.CaughtUp()
			ids := []string{}
			withQueue(d, func(ch *amqp.Channel) {
				for {
					m, ok, err := ch.Get(d.Name, true)
					d.Check(err)
					if !ok {
						return
					}
					ids = append(ids, m.MessageId)
				}
			})
			if lost := d.Query("SELECT count(*) FROM outbox WHERE id::text <> ALL ($1)", ids); lost != "0" {
				t.Errorf("%s events are lost", lost)
			}
		},
	}
}
