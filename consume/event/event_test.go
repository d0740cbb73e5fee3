package event_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/consume/event"
)

// test/services reads each format as the bridge writes it.

const envelope = `{"id":"e1","type":"OrderPlaced","timestamp":"2026-03-01T10:15:30.000000Z","version":2,"data":{"total":5}}`

// The headers of JetStream have lists of values, and those of RabbitMQ values of any type.
func ExampleHeaders() {
	type natsHeader map[string][]string
	type amqpTable map[string]any
	for _, m := range []event.Message{
		{Value: []byte(envelope), Headers: event.Headers(natsHeader{"id": {"e1"}})},
		{Value: []byte(`{"total":5}`), Headers: event.Headers(amqpTable{"id": []byte("e1"), "eventType": "OrderPlaced", "version": 2})},
	} {
		e, err := event.Read(m)
		fmt.Println(e.ID, e.Type, e.Version, string(e.Data), err)
	}
	// Output:
	// e1 OrderPlaced 2 {"total":5} <nil>
	// e1 OrderPlaced 2 {"total":5} <nil>
}

func ExampleHeaders_typed() {
	type amqpTable map[string]any
	h := event.Headers(amqpTable{"n": int32(2), "price": 25000000.5, "list": []any{nil, amqpTable{"ok": true}}})
	fmt.Println(h["n"], h["price"], h["list"])
	// Output: 2 25000000.5 [null,{"ok":true}]
}

var cases = []struct {
	format              event.Format
	header, value, want string // want is in the error; empty: the value is the data
}{
	{header: "id=other", value: envelope},
	{format: event.Plain, header: "id=e1", value: envelope},
	{header: "id=e1", value: `{"id":"e1","type":"T","data":{}}`},
	{value: `{"schema":"public","payload":1}`},
	{value: `{"schema":{"type":"object"},"payload":1}`},
	{value: `{"payload":1,"type":"T"}`},
	{value: `"text"`},
	{value: ""},
	{header: "id=e1", value: `{"specversion":"1.0","id":"e1"}`},
	{header: "__debezium.context.connectorName=postgresql", value: `{"payload":1,"type":"T"}`, want: "set Reader.Format"},
	{header: "__debezium.context.connectorName=postgresql", value: `Struct{total=5}`, want: "cannot be read back"},
	{value: `{"schema":{"type":"bytes","optional":true},"payload":"!"}`, want: "not base64"},
	{format: event.DebeziumEnvelope, value: `{}`, want: "no field payload"},
	{format: event.DebeziumJSON, value: "\x00\x00\x00\x00\x01\x02\x02", want: "not JSON"},
	{header: "content-type=application/cloudevents+json", value: `{}`, want: "the value is none"},
	{header: "content-type=application/cloudevents+json", value: `{"specversion":"1.0","time":"noon"}`, want: "RFC 3339"},
	{header: "walferry-claim-check=true", value: `{}`, want: "no reference"},
	{header: "consume-omitted=true", want: "lacks its value"},
}

func read(format event.Format, header, value string) (event.Event, error) {
	name, text, _ := strings.Cut(header, "=")
	return event.Reader{Format: format}.Read(event.Message{Key: []byte(value), Value: []byte(value), Headers: map[string]string{name: text}})
}

// A payload that only resembles a format stays as it is, and a damaged format is an error.
func TestLookalikes(t *testing.T) {
	for _, c := range cases {
		e, err := read(c.format, c.header, c.value)
		if !strings.Contains(fmt.Sprint(err), c.want) || c.want == "" && (err != nil || e.Tombstone || string(e.Data) != c.value) {
			t.Errorf("%+v: got %s, %v", c, e.Data, err)
		}
	}
}

// RabbitMQ keeps the content type outside of the headers. Without it, a CloudEvent cannot be told from a payload.
func TestStructuredCloudEventWithoutContentType(t *testing.T) {
	m := event.Message{Value: []byte(`{"tenant":"a","specversion":"1.0","id":"e1","data":7}`), Headers: map[string]string{"id": "e1", "walferry-key": "k"}}
	if _, err := event.Read(m); err == nil || !strings.Contains(err.Error(), "content_type") {
		t.Errorf("got %v, want an error that names the property", err)
	}
	m.Headers["content-type"] = "application/cloudevents+json"
	if e, err := event.Read(m); err != nil || string(e.Data) != "7" || string(e.Key) != "k" {
		t.Errorf("got %+v and %v, want the data 7 and the key k", e, err)
	}
}

// An event is exactly one of data, a tombstone and a claim check, and only data can be decoded.
func FuzzRead(f *testing.F) {
	for _, c := range cases {
		f.Add(int(c.format), c.header, c.value)
	}
	f.Add(0, "id=e1", envelope)
	f.Fuzz(func(t *testing.T, format int, header, value string) {
		e, err := read(event.Format(format), header, value)
		if err != nil {
			return
		}
		_, _, asProtobuf := e.Protobuf()
		_, _, asAvro := e.Avro()
		decoded := e.JSON(new(any)) == nil || asProtobuf == nil || asAvro == nil
		if empty := e.Tombstone || e.ClaimCheck != nil; empty != (e.Data == nil) || e.Tombstone && e.ClaimCheck != nil || empty && decoded {
			t.Errorf("got %+v", e)
		}
	})
}
