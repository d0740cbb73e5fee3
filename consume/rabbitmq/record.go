package rabbitmq

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// record never changes. Handlers get a copy of its message.
type record struct {
	message  event.Message
	delivery amqp.Delivery
	replays  int
}

func newRecord(d amqp.Delivery) *record {
	delete(d.Headers, "x-delivery-count") // the queue has added these
	delete(d.Headers, "x-acquired-count")
	m := event.Message{Topic: d.RoutingKey, Time: d.Timestamp, Value: d.Body, Headers: event.Headers(d.Headers)}
	if m.Value == nil { // only a header makes a tombstone
		m.Value = []byte{}
	}
	replays := 0
	if topic := m.Headers[subscribe.HeaderTopic]; topic != "" && d.Exchange == "" { // a replayed dead letter, or a leftover
		m.Topic = topic
		if m.Headers[subscribe.HeaderGroup] != "" {
			earlier, _ := strconv.Atoi(m.Headers[engine.HeaderReplays])
			replays = earlier + 1
		}
	}
	if d.ContentType != "" && (m.Headers["cloudEvents_specversion"] != "" || !isDefaultType(d.ContentType)) {
		m.Headers["content-type"] = d.ContentType
	}
	return &record{event.Normalize(m), d, replays}
}

// isDefaultType reports whether walferry gives this content type to events that have no such header with other brokers.
func isDefaultType(contentType string) bool {
	return contentType == "application/json" || contentType == "application/octet-stream" || contentType == "text/plain"
}

func (*assignment) Describe(r *record) ([]byte, int64, int) {
	return r.message.Key, int64(r.delivery.DeliveryTag), len(r.delivery.Body)
}

// Name is a hash, because the delivery tag is another one in each assignment.
func (*assignment) Name(r *record) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %s", r.delivery.MessageId, r.message.Topic, r.message.Key, r.delivery.Body))
	return hex.EncodeToString(sum[:8])
}

func (*assignment) Clone(r *record) *record { return r }

// Resume has nothing to do: each acknowledgement lets RabbitMQ deliver another message.
func (*assignment) Resume() {}

// Finish ignores an error, which also closes the connection and so ends the assignment.
func (a *assignment) Finish(r *record) {
	_ = a.channel.Ack(r.delivery.DeliveryTag, false)
	a.unacked.Add(-1)
	a.finished.Store(true)
}

func (*assignment) Origin(r *record) engine.Origin {
	return engine.Origin{Topic: r.message.Topic, Offset: int64(r.delivery.DeliveryTag), Time: r.message.Time, Replays: r.replays, ID: r.delivery.MessageId}
}

func (a *assignment) Call(call *engine.Call[*record]) error {
	return engine.CallWithMessages(&a.cfg, a.handlers, call, func(r *record) event.Message { return r.message })
}

// copyOf returns a message to publish. It leaves out what RabbitMQ would act on: an expiration, a user, and further routing keys.
func copyOf(d *amqp.Delivery) amqp.Publishing {
	message := amqp.Publishing{
		Headers: amqp.Table{}, Body: d.Body, MessageId: d.MessageId, Type: d.Type, Timestamp: d.Timestamp, AppId: d.AppId,
		ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, Priority: d.Priority,
	}
	maps.Copy(message.Headers, d.Headers)
	delete(message.Headers, "CC")
	delete(message.Headers, "BCC")
	return message
}

// Forward writes a dead letter.
func (a *assignment) Forward(ctx context.Context, r *record, v *engine.Verdict) error {
	letter, at := copyOf(&r.delivery), a.Origin(r)
	maps.DeleteFunc(letter.Headers, func(name string, _ any) bool { return engine.IsOwnHeader(name) })
	if at.Time.IsZero() {
		at.Time = time.Now()
	}
	for _, h := range v.Headers(at) {
		letter.Headers[h[0]] = h[1]
	}
	return a.publisher.publish(ctx, v.Topic, letter)
}
