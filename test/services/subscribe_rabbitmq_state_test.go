//go:build rabbitmq

package services

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/subscribe"
)

func TestRabbitMQCountsCrashesUnderPolicies(t *testing.T) {
	t.Parallel()
	for name, definition := range map[string]string{"dead-letter exchange": deadLetterExchange, "reject-publish": rejectPublish} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q, s := onRabbitMQ(t)
			q.collectRejected()
			q.setPolicy(definition)
			testARecordThatEndsTheProcess(s)
			equal(t, "messages in the dead-letter exchange", q.length("rejected"), 0)
		})
	}
}

// Under reject-publish, release 0.4.0 leaves two states in a queue that takes no more. The later one counts.
func TestRabbitMQContinuesWithAFullStateQueue(t *testing.T) {
	t.Parallel()
	q := newRabbitHost(t)
	s := newSubscription(t, q)
	q.declareExchange()
	q.setPolicy(rejectPublish)
	i := s.start(subscribe.Config{}, s.note)
	i.awaitReady(true)
	i.stop()
	q.publish("", "billing.state", amqp.Publishing{Body: []byte(`{"prefetch":2000,"owner":"another","note":"0,,,0"}`)})
	q.publish("", "billing.state", amqp.Publishing{Body: []byte(`{"prefetch":3000}`)})
	s.produce(1, 1)
	log := new(logbook)
	i = s.start(subscribe.Config{Log: log.logger()}, s.note)
	s.await(1)
	i.stop()
	log.await(t, "max_records=3000")
	q.awaitOnlyState("billing.state", `{"prefetch":2000}`)
}

// A policy with expires deletes the state queue while its group runs.
func TestRabbitMQStateQueueIsDeleted(t *testing.T) {
	t.Parallel()
	q, s := onRabbitMQ(t)
	i := s.start(subscribe.Config{}, s.note)
	s.produce(1, 1)
	s.await(1)
	q.delete("billing.state")
	i.stop()
	q.awaitOnlyState("billing.state", `{"prefetch":2000}`)
}
