package event

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
)

// Reader reads events. The zero value is ready for use.
type Reader struct {
	Format Format
	// TypeHeader and VersionHeader name the headers, or the fields of Debezium's envelope, for formats that have no place for these.
	// Defaults: eventType or type, and eventVersion or version.
	TypeHeader, VersionHeader string
}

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

// unwrap takes the format off e.Data, the key and the headers.
func (r Reader) unwrap(e *Event, claimed bool) error {
	switch {
	case r.Format < Detect || r.Format > DebeziumEnvelope:
		return errors.New("unknown Reader.Format")
	case e.Headers["ce_specversion"] != "":
		return e.attributes()
	case r.Format != Detect:
	case e.Data != nil && strings.HasPrefix(e.Headers["content-type"], "application/cloudevents+json"):
		return e.structured()
	case e.envelope():
		return nil
	}
	return r.debezium(e, claimed)
}

// schema is what Kafka Connect's JsonConverter says about a value.
type schema struct {
	Type     string
	Optional *bool
	Field    string
	Version  json.Number
	Fields   []schema
}

// withSchema splits {"schema": …, "payload": …}. The payload is nil if the value is something else.
func withSchema(value []byte) (s schema, payload []byte) {
	all := object(value, `{"schema":`)
	if len(all) != 2 || json.Unmarshal(all["schema"], &s) != nil || (s.Type == "" || s.Optional == nil) && string(all["schema"]) != "null" {
		return schema{}, nil
	}
	return s, all["payload"]
}

// scalar returns a key or header without what a JSON converter has added.
func scalar(value []byte, quoted bool) []byte {
	if _, payload := withSchema(value); payload != nil {
		return text(payload)
	}
	if quoted {
		return text(value)
	}
	return value
}

// debezium undoes the converters of Kafka Connect, if there are signs of them.
func (r Reader) debezium(e *Event, claimed bool) error {
	connector, signed := e.Headers["__debezium.context.connectorName"]
	s, payload := withSchema(e.Data)
	id := e.Headers["id"]
	converted := string(scalar([]byte(id), true)) != id || signed && connector != "postgresql"
	known := signed || converted || payload != nil && r.Format != Plain || r.Format >= DebeziumJSON
	if converted {
		for name, value := range e.Headers {
			e.Headers[name] = string(scalar([]byte(value), true))
		}
	}
	e.Key = scalar(e.Key, known)
	switch {
	case claimed, e.Data == nil, r.Format == Plain, !known:
		return nil
	case s.Type == "struct" && !*s.Optional && len(s.Fields) > 1 && s.Fields[0].Field == "payload":
		e.Version = s.Version.String()
		return e.fields(s.Fields[0], payload)
	case payload != nil:
		return e.converted(s, payload)
	case r.Format == DebeziumEnvelope:
		return e.fields(schema{}, e.Data)
	case r.Format == Detect && len(object(e.Data, `{"payload":`)) > 1:
		return errors.New("the value may be Debezium's envelope or the payload: set Reader.Format to DebeziumEnvelope or DebeziumJSON")
	case r.Format == Detect && bytes.HasPrefix(e.Data, []byte("Struct{")):
		return errors.New("the value is a struct that Debezium's converter string has printed, which cannot be read back: use json or json_schema")
	case json.Valid(e.Data):
		return e.converted(schema{}, e.Data)
	case r.Format == DebeziumJSON:
		return errors.New("the value is not JSON, although Reader.Format says so")
	}
	return nil
}
