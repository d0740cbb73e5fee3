package consume

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// Read returns the event of a record, in any format that [event.Detect] recognizes. Its errors are [subscribe.Permanent].
func Read(r *kgo.Record) (event.Event, error) {
	e, err := event.Read(Message(r))
	return e, subscribe.Permanent(err)
}

// Message returns a record in the form that an [event.Reader] takes. Of headers with the same name it has the first.
func Message(r *kgo.Record) event.Message {
	m := event.Message{Topic: r.Topic, Key: r.Key, Value: r.Value, Time: r.Timestamp, Headers: make(map[string]string, len(r.Headers))}
	for _, h := range slices.Backward(r.Headers) {
		m.Headers[h.Key] = string(h.Value)
	}
	return m
}

// Router is a [subscribe.Router] whose [Router.Handle] takes Kafka's records. The zero value is ready for use.
type Router subscribe.Router

// On is [subscribe.Router.On].
func (r *Router) On(eventType string, handle subscribe.EventHandler, versions ...string) {
	(*subscribe.Router)(r).On(eventType, handle, versions...)
}

// OnTopic is [subscribe.Router.OnTopic].
func (r *Router) OnTopic(topic, eventType string, handle subscribe.EventHandler, versions ...string) {
	(*subscribe.Router)(r).OnTopic(topic, eventType, handle, versions...)
}

// Handle is a [Handler].
func (r *Router) Handle(ctx context.Context, record *kgo.Record) error {
	return r.HandleMessage(ctx, Message(record))
}

// HandleMessage is [Router.Handle] for a message of any broker.
func (r *Router) HandleMessage(ctx context.Context, m event.Message) error {
	return (*subscribe.Router)(r).Handle(ctx, m)
}
