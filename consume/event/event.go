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
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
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

// Read is [Reader.Read] with the defaults.
func Read(m Message) (Event, error) { return Reader{}.Read(m) }

// The methods that decode data return these errors if the event has none.
var (
	ErrTombstone  = errors.New("event: a tombstone has no data")
	ErrClaimCheck = errors.New("event: a claim check has no data, only a reference to its row")
)

func (e Event) absent() error {
	switch {
	case e.ClaimCheck != nil:
		return ErrClaimCheck
	case e.Tombstone:
		return ErrTombstone
	}
	return nil
}

// JSON decodes the data into v. Members that v lacks are ignored. Its errors quote no data, unlike those of encoding/json.
//
// JSON fails if the event is a tombstone or a claim check.
func (e Event) JSON(v any) error {
	if err := e.absent(); err != nil {
		return err
	}
	if string(bytes.TrimSpace(e.Data)) == "null" && e.quoted == nil {
		return fmt.Errorf("event: the data is null, which would leave %T empty", v)
	}
	err := json.Unmarshal(e.Data, v)
	if err == nil || e.quoted != nil && json.Unmarshal(e.quoted, v) == nil {
		return nil
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("event: the data is not JSON, at byte %d", syntax.Offset)
	}
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("event: the data does not fit %T: want %v at byte %d", v, mismatch.Type, mismatch.Offset)
	}
	return fmt.Errorf("event: the data does not fit %T: an error of type %T", v, err)
}

// Binary returns the bytes of a bytea payload. That is Data, unless the format has put them into JSON as base64 without saying so.
func (e Event) Binary() ([]byte, error) {
	if err := e.absent(); err != nil || e.quoted == nil {
		return e.Data, err
	}
	data, err := base64.StdEncoding.AppendDecode([]byte{}, e.Data)
	if err != nil {
		return nil, fmt.Errorf("event: the data is no binary payload: %w", err)
	}
	return data, nil
}

// Avro returns the ID of the schema in the registry, and the bytes after it. The payload of a claim check has no ID, unless its
// writer has added one: use [Event.Binary] if the event has the header walferry-claim-check.
func (e Event) Avro() (schemaID int, data []byte, err error) {
	if data, err = e.Binary(); err != nil {
		return 0, nil, err
	}
	return unframe(data)
}

// Protobuf returns the encoded message, and the ID of its schema in the registry, or 0 if it has none.
func (e Event) Protobuf() (schemaID int, data []byte, err error) {
	// No message begins with a zero byte, because no field has the number 0.
	if data, err = e.Binary(); err != nil || len(data) == 0 || data[0] != 0 {
		return 0, data, err
	}
	if schemaID, data, err = unframe(data); err != nil {
		return 0, nil, err
	}
	indexes, n := binary.Varint(data) // they name the message within its schema
	for ; n > 0 && indexes > 0; indexes-- {
		data = data[n:]
		_, n = binary.Varint(data)
	}
	if n <= 0 || indexes < 0 {
		return 0, nil, errors.New("event: the data has no message indexes after its schema ID")
	}
	return schemaID, data[n:], nil
}

func unframe(data []byte) (schemaID int, rest []byte, err error) {
	if len(data) < 5 || data[0] != 0 {
		return 0, nil, errors.New("event: the data does not begin with a schema ID")
	}
	return int(binary.BigEndian.Uint32(data[1:])), data[5:], nil
}

type members = map[string]json.RawMessage

// object returns the members of a JSON object that begins with the prefix, and else nil.
func object(value []byte, prefix string) (all members) {
	if !bytes.HasPrefix(value, []byte(prefix)) || json.Unmarshal(value, &all) != nil {
		return nil
	}
	return all
}

// text returns the text of a JSON string, nil for null, and anything else as it is.
func text(value []byte) []byte {
	var s string
	switch {
	case string(value) == "null":
		return nil
	case bytes.HasPrefix(value, []byte(`"`)) && json.Unmarshal(value, &s) == nil:
		return []byte(s)
	}
	return value
}

// embed sets the data from a JSON value.
func (e *Event) embed(value []byte) {
	e.Data = value
	if bytes.HasPrefix(value, []byte(`"`)) {
		e.Data, e.quoted = text(value), value
	}
}

// envelope unwraps the format envelope. No header announces it, so it must have exactly its members, and the ID of the header.
func (e *Event) envelope() bool {
	all := object(e.Data, `{"id":`)
	if len(all) != 5 || all["type"] == nil || all["version"] == nil || all["data"] == nil {
		return false
	}
	id := string(text(all["id"]))
	at, err := time.Parse(time.RFC3339, string(text(all["timestamp"])))
	if header, ok := e.Headers["id"]; err != nil || ok && header != id {
		return false
	}
	e.ID, e.Time, e.Type, e.Version = id, at, string(text(all["type"])), string(text(all["version"]))
	e.embed(all["data"])
	return true
}

// attributes reads the headers of a CloudEvent.
func (e *Event) attributes() (err error) {
	e.ID, e.Type, e.Version = e.Headers["ce_id"], e.Headers["ce_type"], e.Headers["ce_dataversion"]
	if at, ok := e.Headers["ce_time"]; ok {
		if e.Time, err = time.Parse(time.RFC3339, at); err != nil {
			return errors.New("the time of the CloudEvent is not in the form of RFC 3339")
		}
	}
	return nil
}

// structured turns a CloudEvent in structured mode into one in binary mode.
func (e *Event) structured() error {
	all := object(e.Data, "")
	if all["specversion"] == nil {
		return errors.New("the header content-type announces a CloudEvent, but the value is none")
	}
	delete(e.Headers, "content-type")
	for name, value := range all {
		switch name {
		case "data", "data_base64":
		case "datacontenttype":
			e.Headers["content-type"] = string(text(value))
		default:
			e.Headers["ce_"+name] = string(text(value))
		}
	}
	media, _, _ := strings.Cut(strings.ToLower(e.Headers["content-type"]), ";")
	switch e.Data, media = all["data"], strings.TrimSpace(media); {
	case all["data_base64"] != nil:
		if json.Unmarshal(all["data_base64"], &e.Data) != nil {
			return errors.New("data_base64 of the CloudEvent is not base64")
		}
	case media != "" && !strings.HasSuffix(media, "/json") && !strings.HasSuffix(media, "+json"):
		e.Data = text(e.Data)
	}
	return e.attributes()
}

// fields unwraps Debezium's envelope. Its additional fields become headers.
func (e *Event) fields(ofPayload schema, value []byte) error {
	all := object(value, "")
	if all["payload"] == nil {
		return errors.New("the value is not Debezium's envelope: it has no field payload")
	}
	for name, field := range all {
		if _, taken := e.Headers[name]; !taken && name != "payload" && string(field) != "null" {
			e.Headers[name] = string(text(field))
		}
	}
	return e.converted(ofPayload, all["payload"])
}

// converted sets the data from what JsonConverter has made of a payload.
func (e *Event) converted(s schema, value []byte) error {
	switch e.Data = nil; {
	case string(value) == "null":
	case s.Type != "bytes":
		e.embed(value)
	case json.Unmarshal(value, &e.Data) != nil:
		return errors.New("the payload is not base64, although its schema says bytes")
	}
	return nil
}

// InboxKey returns what an inbox must remember of the event. Give it to the calls of inbox and redisinbox that take
// an ID. It is empty if the event has no ID.
//
// For a UUID, or any other text, it is [Event.RawID]. A whole number is unique only within one table, so it gets a
// hash of the key, the type and the data, as in 42#h9f6de0187d1c0b0e. The topic, the time and other headers are left
// out, so a repair, a replay and a retried dead letter have the key of the original.
//
// Tenants' events may agree in all four parts, so walferry gives them the header walferry-table. The hash covers that too.
// It is followed by #w and the hash without the header, by which an inbox finds an event that it has stored without it.
//
// A claim check that is not resolved has the name of its table in place of the data.
func (e Event) InboxKey() string {
	return inboxKey(cmp.Or(e.RawID, e.ID), func() Event { return e })
}

// InboxKey is [Event.InboxKey] for the header id, and for what [Read] returns. If Read fails, the hash covers the
// key and the value as they are.
func (m Message) InboxKey() string {
	return inboxKey(m.Headers["id"], func() Event {
		e, err := Read(m)
		if err != nil {
			return Event{Key: m.Key, Data: m.Value, Headers: m.Headers}
		}
		return e
	})
}
