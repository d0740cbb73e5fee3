//go:build rabbitmq

package services

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/internal/testkit/servers"
)

func TestSameEventsFromRabbitMQ(t *testing.T) {
	t.Parallel()
	rabbit, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{})
	must(t, err)
	defer rabbit.Close()
	db, sources := oddDatabase(t)
	bridge := db.initWith(sources, "sink: {rabbitmq: {url: '"+rabbit.URL()+"'}}, state: {store: postgres}")
	conn, err := amqp.Dial(rabbit.URL())
	must(t, err)
	defer conn.Close()
	channel, err := conn.Channel()
	must(t, err)
	_, err = channel.QueueDeclare("all", true, false, false, false, nil)
	must(t, err)
	must(t, channel.QueueBind("all", "#", "walferry", false, nil))
	bridge.publishOddRows()
	messages := map[string][]event.Message{}
	for {
		d, ok, err := channel.Get("all", true)
		if must(t, err); !ok {
			break
		}
		name := strings.TrimPrefix(d.RoutingKey, db.name+".")
		m := event.Message{Topic: d.RoutingKey, Time: d.Timestamp, Value: d.Body, Headers: event.Headers(d.Headers)}
		if _, err := event.Read(m); (err != nil) != (name == "structured" && len(d.Body) > 0) {
			t.Errorf("%s without its content type: got %v, want an error only for a CloudEvent in structured mode", name, err)
		}
		m.Headers["content-type"] = d.ContentType
		messages[name] = append(messages[name], m)
	}
	equalToKafka(t, messages)
}
