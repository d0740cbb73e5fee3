package main

import (
	"context"
	"errors"
	"fmt"
	"net"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// exchange is walferry's default.
const exchange = "walferry"

// rabbitOutlet is one node of RabbitMQ. A topic is a routing key, with a durable classic queue that has its name.
type rabbitOutlet struct {
	*servers.Rabbit
	channel *amqp.Channel
}

func startRabbit(ctx context.Context) (_ outlet, stop func() error, err error) {
	server, err := servers.RabbitMQ(ctx, servers.RabbitOptions{})
	if err != nil {
		return nil, nil, err
	}
	_, channel, err := dialRabbit(server.URL()) // it ends with the server
	if err == nil {
		err = channel.ExchangeDeclare(exchange, amqp.ExchangeTopic, true, false, false, false, nil)
	}
	if err != nil {
		return nil, nil, errors.Join(err, server.Close())
	}
	return rabbitOutlet{server, channel}, server.Close, nil
}

func dialRabbit(url string) (*amqp.Connection, *amqp.Channel, error) {
	conn, err := amqp.Dial(url)
	if err != nil {
		return nil, nil, err
	}
	channel, err := conn.Channel()
	if err != nil {
		return nil, nil, errors.Join(err, conn.Close())
	}
	return conn, channel, nil
}

func (r rabbitOutlet) create(_ context.Context, topic string) error {
	if _, err := r.channel.QueueDeclare(topic, true, false, false, false, nil); err != nil {
		return err
	}
	return r.channel.QueueBind(topic, topic, exchange, false, nil)
}

func (r rabbitOutlet) count(_ context.Context, topic string) (int64, error) {
	queue, err := r.channel.QueueDeclarePassive(topic, true, false, false, false, nil)
	return int64(queue.Messages), err
}

func (r rabbitOutlet) remove(_ context.Context, topic string) error {
	_, err := r.channel.QueueDelete(topic, false, false, false)
	return err
}

func (r rabbitOutlet) addr() string { return r.URL() }

func (r rabbitOutlet) walferryKeys() string {
	return fmt.Sprintf("sink: {rabbitmq: {url: %q}}\n", r.URL())
}

func (r rabbitOutlet) debeziumKeys(topic string) string {
	host, port, _ := net.SplitHostPort(r.Addr())
	return fmt.Sprintf(`debezium.sink.type=rabbitmq
debezium.sink.rabbitmq.connection.host=%s
debezium.sink.rabbitmq.connection.port=%s
debezium.sink.rabbitmq.connection.username=walferry
debezium.sink.rabbitmq.connection.password=%s
debezium.sink.rabbitmq.connection.virtual.host=/
debezium.sink.rabbitmq.exchange=%s
debezium.sink.rabbitmq.routingKey=%s
debezium.sink.rabbitmq.deliveryMode=2
debezium.sink.rabbitmq.ackTimeout=60000
`, host, port, servers.RabbitPassword, exchange, topic)
}

// produceToRabbit is produce with amqp091-go: persistent and mandatory messages on one channel, with confirms.
func produceToRabbit(ctx context.Context, url, topic string, payloads [][]byte, events int64) error {
	conn, channel, err := dialRabbit(url)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // all is confirmed, or there is an error already
	if err := channel.Confirm(false); err != nil {
		return err
	}
	window := make([]*amqp.DeferredConfirmation, fullWindow)
	var r kgo.Record
	for i := range events + fullWindow {
		oldest := &window[i%fullWindow]
		if *oldest != nil && !(*oldest).Wait() {
			return fmt.Errorf("message %d is not confirmed", i-fullWindow)
		}
		if i >= events {
			continue
		}
		fillRecord(&r, i, payloads[i%int64(len(payloads))])
		m := amqp.Publishing{
			DeliveryMode: amqp.Persistent, MessageId: string(r.Headers[0].Value), ContentType: "application/json", Body: r.Value,
			Headers: amqp.Table{keyHeader: string(r.Key)},
		}
		for _, h := range r.Headers {
			m.Headers[h.Key] = string(h.Value)
		}
		if *oldest, err = channel.PublishWithDeferredConfirmWithContext(ctx, exchange, topic, true, false, m); err != nil {
			return err
		}
	}
	return nil
}
