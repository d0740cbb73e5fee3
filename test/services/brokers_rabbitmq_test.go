//go:build rabbitmq

package services

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/consume/event"
)

func TestSameEventsFromRabbitMQ(t *testing.T) {
	t.Parallel()
	q := newRabbitHost(t)
	c := newComparison(t, "rabbitmq: {url: '"+q.url+"'}")
	_, err := q.channel.QueueDeclare("all", true, false, false, false, nil)
	must(t, err)
	must(t, q.channel.QueueBind("all", "#", "walferry", false, nil))
	consumed := c.publish(newSubscription(t, q), "#")
	var bare []event.Message
	for {
		d, ok, err := q.channel.Get("all", true)
		must(t, err)
		if !ok {
			break
		}
		m := event.Message{Topic: d.RoutingKey, Value: d.Body, Headers: event.Headers(d.Headers)}
		if _, err := event.Read(m); (err != nil) != (strings.HasSuffix(m.Topic, ".structured") && len(d.Body) > 0) {
			t.Errorf("%s %s without its content type: got %v, want an error only for a CloudEvent in structured mode", m.Topic, d.MessageId, err)
		}
		m.Headers["content-type"] = d.ContentType
		bare = append(bare, m)
	}
	c.equalToKafka(t, consumed, bare)
}
