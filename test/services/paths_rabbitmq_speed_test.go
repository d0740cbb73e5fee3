//go:build speed && rabbitmq

package services

import (
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A handler without work, against amqp091-go. Each measurement fills the queue again, because reading empties it.
func BenchmarkRabbitMQPaths(b *testing.B) {
	nearAndFar(b, []backlog{{4000, 100}, {1000, 5000}}, func(_ *testing.B, load backlog) func(*testing.B, time.Duration) {
		return func(b *testing.B, roundTrip time.Duration) {
			measure := func(read func(*rabbitQueue)) func() []figure {
				q := newRabbitQueue(b)
				q.url = distantURL(b, q.url, roundTrip)
				return func() []figure {
					q.fillWith(load)
					return perEvent(b, load.events, func() { read(q) })()
				}
			}
			interleaveFigures(b,
				measure(func(q *rabbitQueue) { q.drain(load.events) }),
				measure(func(q *rabbitQueue) { subscribed(b, q, q.address().Group, load.events, nil) }))
		}
	})
}

// fillWith sends a backlog. send cannot, because it makes the value the message's ID, which has at most 255 bytes.
func (q *rabbitQueue) fillWith(load backlog) {
	body := sampleEvents(1, "fields", load.size)[0].Payload
	for i := range load.events {
		m := amqp.Publishing{Body: body, Headers: amqp.Table{"walferry-key": strconv.Itoa(i % speedKeys)}}
		q.publish("walferry", q.address().Topic, m)
	}
	q.flush()
}

// drain reads n records with amqp091-go, and acknowledges each.
func (q *rabbitQueue) drain(n int) {
	conn, err := amqp.Dial(q.url)
	must(q.t, err)
	defer conn.Close()
	channel, err := conn.Channel()
	must(q.t, err)
	defer channel.Close() // waits until the broker has the acknowledgments
	must(q.t, channel.Qos(2000, 0, false))
	deliveries, err := channel.Consume(q.address().Group, "", false, false, false, false, nil)
	must(q.t, err)
	for range n {
		d := <-deliveries
		must(q.t, d.Ack(false))
	}
}
