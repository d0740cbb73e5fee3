//go:build rabbitmq

package services

import (
	"context"
	"strings"
	"testing"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// The events are read with the bare client, and with a consumer.
func TestSameEventsFromRabbitMQ(t *testing.T) {
	t.Parallel()
	q := newRabbitHost(t)
	db, sources := oddDatabase(t)
	bridge := db.initWith(sources, "sink: {rabbitmq: {url: '"+q.url+"'}}, state: {store: postgres}")
	_, err := q.channel.QueueDeclare("all", true, false, false, false, nil)
	must(t, err)
	must(t, q.channel.QueueBind("all", "#", "walferry", false, nil))
	handled := make(chan event.Message, 3*len(brokerFormats))
	cfg := subscribe.Config{Group: "billing", Topics: []string{"#"}, Concurrency: 1, MaxRecords: 1}
	newSubscription(t, q).run(q.consumer(cfg, func(_ context.Context, m event.Message) error { handled <- m; return nil })).awaitReady(true)
	bridge.publishOddRows()
	bare, consumed := map[string][]event.Message{}, map[string][]event.Message{}
	for {
		d, ok, err := q.channel.Get("all", true)
		if must(t, err); !ok {
			break
		}
		name := strings.TrimPrefix(d.RoutingKey, db.name+".")
		m := event.Message{Topic: d.RoutingKey, Time: d.Timestamp, Value: d.Body, Headers: event.Headers(d.Headers)}
		if _, err := event.Read(m); (err != nil) != (name == "structured" && len(d.Body) > 0) {
			t.Errorf("%s without its content type: got %v, want an error only for a CloudEvent in structured mode", name, err)
		}
		m.Headers["content-type"] = d.ContentType
		bare[name] = append(bare[name], m)
	}
	eventually(t, "all are handled", func() bool { return len(handled) == cap(handled) })
	for range cap(handled) {
		m := <-handled
		name := strings.TrimPrefix(m.Topic, db.name+".")
		consumed[name] = append(consumed[name], m)
	}
	equalToKafka(t, bare, consumed)
}
