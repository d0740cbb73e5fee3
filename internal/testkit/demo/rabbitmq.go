package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// These are walferry's defaults.
const liveExchange, replayPrefix = "walferry", "replay."

// endMark is the type of the message that End puts behind all others.
const endMark = "walferry-demo-end"

// rabbitReader empties a queue.
type rabbitReader struct {
	conn       *amqp.Connection
	channel    *amqp.Channel
	queue      string
	deliveries <-chan amqp.Delivery
	ended      bool
}

// ReadRabbitMQ binds a durable queue to a routing key, which may be a pattern, and returns a reader of the queue. That gets no earlier events.
func ReadRabbitMQ(url, key string) (Reader, error) {
	if _, err := amqp.ParseURI(url); err != nil { // the error has the password
		return nil, errors.New("consumer: the URL of RabbitMQ must be like amqp://USER:PASSWORD@HOST:5672/")
	}
	conn, err := amqp.Dial(url)
	if err != nil {
		return nil, fmt.Errorf("consumer: connect to RabbitMQ: %w", err)
	}
	r := &rabbitReader{conn: conn, queue: "walferry-demo." + key}
	if err := r.subscribe(key); err != nil {
		r.Close()
		return nil, fmt.Errorf("consumer: bind queue %s: %w", r.queue, err)
	}
	return r, nil
}

func (r *rabbitReader) subscribe(key string) (err error) {
	if r.channel, err = r.conn.Channel(); err != nil {
		return err
	}
	exchange := liveExchange
	if strings.HasPrefix(key, replayPrefix) {
		exchange = replayPrefix + liveExchange
	}
	if err := r.channel.ExchangeDeclare(exchange, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
		return err
	}
	if _, err := r.channel.QueueDeclare(r.queue, true, false, false, false, nil); err != nil {
		return err
	}
	if err := errors.Join(r.channel.QueueBind(r.queue, key, exchange, false, nil), r.channel.Qos(1000, 0, false)); err != nil {
		return err
	}
	r.deliveries, err = r.channel.Consume(r.queue, "", false, false, false, false, nil)
	return err
}

func (r *rabbitReader) End(ctx context.Context) (func() bool, error) {
	r.ended = false
	if err := r.channel.PublishWithContext(ctx, "", r.queue, false, false, amqp.Publishing{Type: endMark}); err != nil {
		return nil, fmt.Errorf("consumer: mark the end of queue %s: %w", r.queue, err)
	}
	return func() bool { return r.ended }, nil
}

func (r *rabbitReader) Read(ctx context.Context) ([]Record, error) {
	select {
	case <-ctx.Done():
		return nil, fmt.Errorf("consumer: queue %s: %w", r.queue, context.Cause(ctx))
	case d, open := <-r.deliveries:
		if !open {
			return nil, errors.New("consumer: RabbitMQ has closed the channel")
		}
		if d.Type == endMark {
			r.ended = true
			return nil, d.Ack(false)
		}
		text := func(name string) string { value, _ := d.Headers[name].(string); return value }
		record := Record{Place: d.RoutingKey, Key: text(keyHeader), ID: d.MessageId, Position: text(positionHeader)}
		if text(tombstoneHeader) == "" {
			record.Value = append([]byte{}, d.Body...)
		}
		return []Record{record}, d.Ack(false)
	}
}

func (r *rabbitReader) Close() { _ = r.conn.Close() } // what is not acknowledged stays in the queue
