//go:build speed && rabbitmq

package services

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// bare reads n new records with amqp091-go in one goroutine, and acknowledges each. The release's example did that with a prefetch of 100.
func (q *rabbitQueue) bare(n, prefetch int, work func()) float64 {
	fill(q, n)
	conn, err := amqp.Dial(q.url)
	must(q.t, err)
	defer conn.Close()
	channel, err := conn.Channel()
	must(q.t, err)
	must(q.t, channel.Qos(prefetch, 0, false))
	deliveries, err := channel.Consume(q.address().Group, "", false, false, false, false, nil)
	must(q.t, err)
	m := newMeter(n)
	for range n {
		d := <-deliveries
		m.after(work)
		must(q.t, d.Ack(false))
	}
	return m.rate(q.t)
}

// Each measurement has a new queue, because reading empties it.
func BenchmarkSubscribeOnRabbitMQ(b *testing.B) {
	bare := func(n, prefetch int, work func()) func() float64 {
		return func() float64 { return newRabbitQueue(b).bare(n, prefetch, work) }
	}
	ours := func(n int, work func()) func() float64 {
		return func() float64 {
			q := newRabbitQueue(b)
			fill(q, n)
			return subscribed(b, q, q.address().Group, n, work)
		}
	}
	interleave(b, "2,000 keys, 10 ms, against one message at a time", "work", bare(200, 100, tenMilliseconds), ours(20_000, tenMilliseconds))
	interleave(b, "no work, against the bare client", "bare", bare(40_000, 2000, nil), ours(40_000, nil))
}
