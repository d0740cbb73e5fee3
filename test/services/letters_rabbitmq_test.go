//go:build rabbitmq

package services

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// keepLetters lets a command hold dead letters for longer than sharedRabbit allows, and gives their queue a delivery limit.
func (q *rabbitQueue) keepLetters(limit int) {
	_, err := q.channel.QueueDelete("dead", false, false, false)
	must(q.t, err)
	arguments := amqp.Table{"x-queue-type": "quorum", "x-consumer-timeout": patience.Milliseconds(), "x-delivery-limit": limit}
	_, err = q.channel.QueueDeclare("dead", true, false, false, false, arguments)
	must(q.t, err)
}

func TestRabbitMQReplayIsKilled(t *testing.T) {
	t.Parallel()
	q := newRabbitQueue(t)
	q.keepLetters(-1)
	testKilledReplays(newSubscription(t, q))
}

// Each list returns the messages to the queue, which deletes them above its delivery limit.
func TestRabbitMQListKeepsLettersAndTheirOrder(t *testing.T) {
	t.Parallel()
	q := newRabbitQueue(t)
	q.keepLetters(2)
	s := newSubscription(t, q)
	i := s.giveUp(40, 1)
	for range 5 {
		s.dlq(0, "queue dead: 40\n", "list", "dead")
	}
	s.replay(0, ": 40 sent")
	s.await(40)
	s.dlq(0, "queue dead: 0\n", "list", "dead")
	s.dlq(1, busy, "list", "billing")
	i.stop()
	s.once(40)
	s.dlq(1, "Config.DeadLetters", "list", "billing")
}

func TestRabbitMQReplayToAFullQueue(t *testing.T) {
	t.Parallel()
	q := newRabbitQueue(t)
	q.keepLetters(2)
	s := newSubscription(t, q)
	s.giveUp(3, 1).stop()
	_, err := q.channel.QueueDelete("billing", false, false, false)
	must(t, err)
	s.replay(1, "has no queue")
	_, err = q.channel.QueueDeclare("billing", true, false, false, false, amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
	must(t, err)
	for range 4 {
		s.replay(1, "does not take a dead letter")
	}
	s.dlq(0, "queue dead: 2\n", "list", "dead")
}
