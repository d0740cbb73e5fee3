package event

import (
	"bytes"
	"encoding/json"
	"errors"
)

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
