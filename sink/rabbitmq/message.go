package rabbitmq

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/amqpfields"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

const (
	appID, headerContentType = "walferry", "content-type"
	// The formats name the attributes of a CloudEvent as for Kafka. The binding for AMQP has another prefix.
	formatPrefix, amqpPrefix = "ce_", "cloudEvents_"

	// fixedProperties is more than the frame of the properties needs besides the texts in it, and fieldOverhead what each header does.
	fixedProperties, fieldOverhead = 128, 6
)

// The content types of events that have no header content-type.
const typeJSON, typeBytes, typeText = "application/json", "application/octet-stream", "text/plain"

func isDefaultType(name string) bool {
	return name == typeJSON || name == typeBytes || name == typeText
}

// message is an event on its way to RabbitMQ.
type message = window.Message[properties]

// properties are what a message has besides its route.Message.
type properties struct {
	exchange, eventType, contentType string

	suspect       bool // it was unanswered when the server closed a channel
	sharesBackoff bool // see maxNackBackoffs

	refusal sink.EventError // see output.refuse
}

// layout turns events into AMQP messages.
type layout struct {
	config  config.RabbitMQ
	sources []route.Source
	prefix  string       // of a replay
	frame   atomic.Int64 // the negotiated size of a frame
	table   amqp.Table   // of the message that is being sent
}

// prepare sets the properties of m, and leaves in m.Headers the headers of the AMQP message. It rejects what would close the connection.
func (l *layout) prepare(m *message, ev *decode.Event) error {
	p := &m.Data
	*p = properties{exchange: l.exchange(m), contentType: l.contentType(m, ev), eventType: p.eventType}
	if p.eventType != string(ev.Type) {
		p.eventType = string(ev.Type)
	}
	if len(p.exchange) > config.MaxShortString || len(m.Topic) > config.MaxShortString {
		return route.Reject(route.Unroutable, "its exchange or its routing key has more than %d bytes", config.MaxShortString)
	}
	if !isShort(m.Ref.ID) || !isShort(p.eventType) || !isShort(p.contentType) {
		return route.Reject(route.Format, "its id, type or content type has more than %d bytes or is not UTF-8, which AMQP forbids", config.MaxShortString)
	}
	if err := adaptHeaders(&m.Message); err != nil {
		return err
	}
	size := fixedProperties + len(m.Ref.ID) + len(p.eventType) + len(p.contentType)
	for _, h := range m.Headers {
		value := len(h.Value)
		if slices.Contains(m.Typed, h.Key) {
			_, value, _ = amqpfields.Decode[amqp.Table](h.Value) // the router has checked it
		}
		size += fieldOverhead + len(h.Key) + value
	}
	for _, value := range m.Properties {
		size += len(value)
	}
	frame := int(l.frame.Load())
	// Queues add headers of their own, and the result must still fit into the frame of a consumer.
	if limit := frame - min(frame/4, 4<<10); size > limit {
		return route.Reject(route.Refused, "its key and headers need %d bytes, and RabbitMQ's frame_max leaves %d", size, limit)
	}
	return nil
}

// exchange returns the exchange of m. That of a replay always has the prefix in its name, because an exchange may ignore routing keys. The
// default exchange needs none: there the routing key is the name of the queue.
func (l *layout) exchange(m *message) string {
	if name, ok := m.Properties[amqpfields.Exchange]; ok {
		return l.prefix + name
	}
	if name := l.config.Exchange; name != "" && !strings.Contains(name, "{topic}") {
		return l.prefix + name
	}
	return l.config.ExchangeOf(m.Topic)
}

// chosenByRow reports whether the exchange and the routing key of m depend on values of its row.
func (l *layout) chosenByRow(m *message) (exchange, key bool) {
	key = l.sources[m.Ref.Source].Topic.HasColumn()
	template, _ := amqpfields.ParseExchange(l.config.Exchange, new(decode.DefaultColumns())) // config.Parse has checked it
	return slices.ContainsFunc(template, route.Template.HasColumn) || key && len(template) > 1, key
}

// isDelayed reports whether an x-delayed-message exchange would keep m.
func isDelayed(m *message) bool {
	value, ok := m.Header("x-delay")
	if !ok {
		return false
	}
	delay, _ := strconv.ParseFloat(string(value), 64)
	return delay > 0
}

func isShort(text string) bool { return len(text) <= config.MaxShortString && utf8.ValidString(text) }

// contentType returns the media type of the body, or "" if it is unknown.
func (l *layout) contentType(m *message, ev *decode.Event) string {
	if value, ok := m.Header(headerContentType); ok {
		return string(value)
	}
	switch {
	case m.Value == nil, ev.Layout == nil:
		return ""
	case m.Claimed, l.sources[ev.Source].Format != nil && !isCloudEvent(&m.Message): // the envelope
		return typeJSON
	case ev.Payload == nil:
		return ""
	}
	switch ev.Layout.Types[decode.RolePayload].OID {
	case decode.JSONOID, decode.JSONBOID:
		return typeJSON
	case decode.ByteaOID:
		return typeBytes
	}
	return typeText
}

// isCloudEvent reports whether m is a CloudEvent in binary mode.
func isCloudEvent(m *route.Message) bool {
	_, ok := m.Header(formatPrefix + "specversion")
	return ok
}

func adaptHeaders(m *route.Message) error {
	cloudEvent, kept := isCloudEvent(m), route.Message{Headers: m.Headers[:0]}
	for _, h := range m.Headers {
		if name, ok := strings.CutPrefix(h.Key, formatPrefix); ok && cloudEvent {
			h.Key = amqpPrefix + name
		}
		earlier, repeated := kept.Header(h.Key)
		switch {
		case !isShort(h.Key):
			return route.Reject(route.Format, "the name of a header has more than %d bytes or is not UTF-8, which AMQP forbids", config.MaxShortString)
		case config.IsRabbitHeader(h.Key):
			return route.Reject(route.Format, "it has a header %s, which has a meaning of its own with RabbitMQ", h.Key)
		case repeated && !bytes.Equal(earlier, h.Value) && h.Key != headerContentType:
			return route.Reject(route.Format, "it has two headers with one name, which AMQP forbids")
		case repeated:
		case h.Key != headerContentType, !cloudEvent && isDefaultType(string(h.Value)): // the property alone would not show that the row has set it
			kept.Add(h.Key, h.Value)
		}
	}
	m.Headers = kept.Headers
	if m.Key != nil {
		m.Add(config.RabbitKeyHeader, m.Key)
	}
	if m.Value == nil {
		m.Add(config.RabbitTombstoneHeader, []byte("true"))
	}
	if _, own := m.Header(config.RabbitTimeHeader); !own {
		at := m.Time
		if at.IsZero() { // Kafka and JetStream then have the present time too
			at = time.Now()
		}
		m.Add(config.RabbitTimeHeader, at.UTC().AppendFormat(nil, time.RFC3339Nano))
	}
	return nil
}

// publishing returns the AMQP message of a prepared m. It is valid until the next call.
func (l *layout) publishing(m *message) amqp.Publishing {
	clear(l.table)
	for _, h := range m.Headers {
		switch {
		case h.Value == nil:
			l.table[h.Key] = nil
		case slices.Contains(m.Typed, h.Key):
			l.table[h.Key], _, _ = amqpfields.Decode[amqp.Table](h.Value) // the router has checked it
		case utf8.Valid(h.Value):
			l.table[h.Key] = string(h.Value)
		default: // clients decode a string as UTF-8
			l.table[h.Key] = h.Value
		}
	}
	p := amqp.Publishing{
		DeliveryMode: amqp.Persistent, AppId: appID, MessageId: m.Ref.ID, Type: m.Data.eventType, ContentType: m.Data.contentType,
		Headers: l.table, Body: m.Value,
		CorrelationId: m.Properties[amqpfields.CorrelationID], ReplyTo: m.Properties[amqpfields.ReplyTo],
		Expiration: m.Properties[amqpfields.Expiration], ContentEncoding: m.Properties[amqpfields.ContentEncoding],
	}
	if text, ok := m.Properties[amqpfields.Priority]; ok {
		priority, _ := strconv.ParseUint(text, 10, 8) // the router has checked it
		p.Priority = uint8(priority)
	}
	if m.Time.Unix() > 0 { // AMQP has no earlier time
		p.Timestamp = m.Time
	}
	return p
}
