// Package event reads what walferry has published, in any of its formats. It needs only headers and bytes, so it serves any broker, and it
// imports only the standard library. For a record of franz-go there is consume.Read.
//
// Call [Read], and then decode the payload with [Event.JSON]. For a bytea payload, use [Event.Binary], [Event.Protobuf] or [Event.Avro]. Do
// not pass the value of a message to json.Unmarshal: if the value is an envelope, a CloudEvent, Debezium's JSON or a claim check, you
// silently get zero values. If Read cannot detect your format, set [Reader.Format].
//
// # Type, version and time
//
// The default format and Debezium's format have no place for the type and the version. Publish them as headers in walferry.yaml:
//
//	headers: {eventType: type, version: version}
//
// Fields of Debezium's envelope work too. A claim check carries those fields as headers.
//
// A row results in the same event on every broker. [Event.Time] comes from the format or from columns.timestamp. Otherwise it is the commit
// time in milliseconds, or the time of publishing if the commit time is unknown, as with polling. On Kafka, walferry limits the age of a
// record's timestamp to half of the topic's retention.ms, unless the topic is only compacted.
//
// # With your own client
//
// Build the message from what your JetStream or RabbitMQ client delivers:
//
//	e, err := event.Read(event.Message{Topic: topic, Value: body, Headers: event.Headers(headers)})
//
// With RabbitMQ, also copy the property content_type into the header content-type. Without that header, reading a CloudEvent in structured
// mode fails.
package event

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"time"
)

// Message is what a broker has delivered. With JetStream and RabbitMQ, Value and Headers are enough: see [Normalize].
type Message struct {
	Key     []byte
	Value   []byte            // nil: a tombstone
	Headers map[string]string // see [Headers]
	Time    time.Time         // the broker's timestamp, if it has one
	Topic   string            // Kafka's topic, JetStream's subject, or RabbitMQ's routing key

	normal bool // Normalize has returned it
}

// Headers converts the headers of a client, such as nats.Header or amqp.Table. Of several values it takes the first.
func Headers[V any](headers map[string]V) map[string]string {
	all := make(map[string]string, len(headers))
	for name, value := range headers {
		switch value := any(value).(type) {
		case nil:
			all[name] = ""
		case []byte:
			all[name] = string(value)
		case []string:
			if len(value) > 0 {
				all[name] = value[0]
			}
		default:
			all[name] = headerText(value)
		}
	}
	return all
}

// headerText returns the lists, tables and fractions of RabbitMQ as JSON, which is how they arrive from other brokers.
func headerText(value any) string {
	if kind := reflect.TypeOf(value).Kind(); kind == reflect.Slice || kind == reflect.Map || kind == reflect.Float64 {
		if text, err := json.Marshal(value); err == nil {
			return string(text)
		}
	}
	return fmt.Sprint(value)
}

// Event is an event without the wrapping of its format. What the message does not say is empty.
type Event struct {
	ID      string
	Type    string
	Time    time.Time // that of the format, or else of the message
	Version string
	Topic   string
	Key     []byte
	Headers map[string]string // attributes of a CloudEvent are ce_NAME in both modes

	// Data is the payload; nil for a tombstone and a claim check. It may share memory with the message. Decode it with [Event.JSON],
	// [Event.Binary], [Event.Protobuf] or [Event.Avro].
	Data []byte
	// Tombstone says that the payload was NULL.
	Tombstone bool
	// ClaimCheck is not nil if the payload was too large, and is only in its row.
	ClaimCheck *ClaimCheck

	// RawID is the header id as it was sent, or else ID. An inbox needs [Event.InboxKey].
	RawID string

	quoted []byte // the JSON string whose text is Data, if the format does not say whether that is text, JSON or base64
}

// ClaimCheck names the row of an outbox table. The names come from the message: compare them with those that you expect before you query.
type ClaimCheck struct {
	Database string `json:"-"` // its name in walferry.yaml; empty if the message does not say it
	Schema   string `json:"schema"`
	Table    string `json:"table"`
	ID       string `json:"id"`
}

// Format says how values are wrapped.
type Format int

const (
	// Detect recognizes CloudEvents, the envelope, and Debezium's JSON with schemas. It takes any other value for the payload.
	Detect Format = iota
	// Plain takes each value for the payload, even if it looks like one of those.
	Plain
	// DebeziumJSON is Debezium's value.converter json, which has no schema to be recognized by.
	DebeziumJSON
	// DebeziumEnvelope is DebeziumJSON with additional columns in the envelope.
	DebeziumEnvelope
)

// Reader reads events. The zero value is ready for use.
type Reader struct {
	Format Format
	// TypeHeader and VersionHeader name the headers, or the fields of Debezium's envelope, for formats that have no place for these.
	// Defaults: eventType or type, and eventVersion or version.
	TypeHeader, VersionHeader string
}

// Read is [Reader.Read] with the defaults.
func Read(m Message) (Event, error) { return Reader{}.Read(m) }

// Read returns the event of a message. Its errors quote no data.
func (r Reader) Read(m Message) (Event, error) {
	if r.Format == Detect && lacksContentType(m) {
		return Event{}, errors.New("event: the value may be a CloudEvent in structured mode or the payload: " +
			"add RabbitMQ's property content_type as the header content-type, or set Reader.Format to Plain")
	}
	rawID := m.Headers["id"]
	e := Event{Headers: make(map[string]string, len(m.Headers))}
	maps.Copy(e.Headers, m.Headers)
	if adapted(m) { // the headers of the transport stay, for programs that read them
		m = Normalize(m)
		maps.Copy(e.Headers, m.Headers)
	}
	e.Time, e.Topic, e.Key, e.Data = m.Time, m.Topic, m.Key, m.Value
	if e.Headers["consume-omitted"] != "" {
		return Event{}, errors.New("event: the dead letter lacks its value, which was too large: `walferry dlq replay` restores it")
	}
	claimed := e.Headers["walferry-claim-check"] != ""
	if err := r.unwrap(&e, claimed); err != nil {
		return Event{}, fmt.Errorf("event: %w", err)
	}
	e.ID = cmp.Or(e.ID, e.Headers["id"])
	e.RawID = cmp.Or(rawID, e.ID)
	e.Type = cmp.Or(e.Type, e.Headers[cmp.Or(r.TypeHeader, "eventType")], e.Headers[cmp.Or(r.TypeHeader, "type")])
	e.Version = cmp.Or(e.Version, e.Headers[cmp.Or(r.VersionHeader, "eventVersion")], e.Headers[cmp.Or(r.VersionHeader, "version")])
	e.Tombstone = e.Data == nil
	if claimed {
		e.ClaimCheck = &ClaimCheck{Database: e.Headers["walferry-database"]}
		if json.Unmarshal(e.Data, e.ClaimCheck) != nil || e.ClaimCheck.ID == "" {
			return Event{}, errors.New("event: the message has the header walferry-claim-check, but no reference to a row")
		}
		e.Data, e.quoted = nil, nil
	}
	return e, nil
}
