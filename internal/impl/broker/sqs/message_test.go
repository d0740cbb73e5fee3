package sqs

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/route"
)

// sent returns m as the server gets it, and the size that layOut has counted.
func sent(t *testing.T, m route.Message) (queues.Entry, int) {
	t.Helper()
	e, size, err := layOut(&m, "the-id")
	if err != nil {
		t.Fatal(err)
	}
	entry := e.entry(m.Value)
	attributes := map[string]queues.Attribute{}
	for name, a := range entry.MessageAttributes {
		attributes[name] = queues.Attribute{DataType: *a.DataType, StringValue: *a.StringValue}
	}
	return queues.Entry{
		Body: *entry.MessageBody, Group: *entry.MessageGroupId, DeduplicationID: *entry.MessageDeduplicationId, MessageAttributes: attributes,
	}, size
}

// Messages wait in queues over an upgrade, and consumers parse them. Do not change what this test expects.
func TestTheFormOfAMessage(t *testing.T) {
	type attributes = map[string]string
	usual := route.Message{
		Topic: "outbox.event.order", Key: []byte("42"), Value: []byte(`{"total": 99.5}`), Time: time.Unix(1_800_000_000, 5000),
		Headers: []route.Header{
			{Key: "id", Value: []byte("7")},
			{Key: "traceparent", Value: []byte("00-ab-cd-01")},
			{Key: "tracestate", Value: []byte("a=b, c=d")},
			{Key: "a b", Value: []byte("ü&\x00")},
			{Key: "a b", Value: []byte{}},
			{Key: "null"},
		},
	}
	for _, test := range []struct {
		m           route.Message
		body, group string
		attributes  attributes
	}{
		{usual, `{"total": 99.5}`, "42", attributes{
			"walferry-topic": "outbox.event.order", "walferry-key": "42", "walferry-time": "2027-01-15T08:00:00.000005Z",
			"walferry-headers": "id=7&traceparent=00-ab-cd-01&tracestate=a%3Db%2C+c%3Dd&a+b=%C3%BC%26%00&a+b=&null",
			"id":               "7", "traceparent": "00-ab-cd-01", "tracestate": "a=b, c=d",
		}},
		{route.Message{}, "null", "the-id", attributes{"walferry-tombstone": "true"}},
		{route.Message{Value: []byte{}}, `""`, "the-id", attributes{"walferry-encoding": "empty"}},
		{route.Message{Value: []byte{0, 0xff}}, "AP8=", "the-id", attributes{"walferry-encoding": "base64"}},
		{route.Message{Value: []byte("\uffff")}, "77+/", "the-id", attributes{"walferry-encoding": "base64"}},
		{route.Message{Key: []byte{}, Value: []byte("x")}, "x", "df3f619804a92fdb4057192dc43dd748", attributes{"walferry-empty-key": "true"}},
		{route.Message{Topic: "ä/b", Key: []byte("ü +"), Value: []byte("x")}, "x", "612744bcfd5761d3689ca39de47a507b", attributes{
			"walferry-topic": "%C3%A4%2Fb", "walferry-key": "%C3%BC%20+",
		}},
	} {
		got, _ := sent(t, test.m)
		isEqual := func(got queues.Attribute, want string) bool {
			return got == queues.Attribute{DataType: "String", StringValue: want}
		}
		if got.Body != test.body || got.Group != test.group || !maps.EqualFunc(got.MessageAttributes, test.attributes, isEqual) {
			t.Errorf("got %+v, want %q in group %s with %v", got, test.body, test.group, test.attributes)
		}
	}
}

func TestTheLargestMessage(t *testing.T) {
	m := route.Message{Topic: "t", Value: make([]byte, 0, maxMessageBytes)}
	m.Value = append(m.Value, strings.Repeat("x", maxMessageBytes-len("walferry-topic"+"String"+"t"))...)
	if got, _ := sent(t, m); got.Size() != queues.MaxBytes {
		t.Errorf("got %d bytes, want %d", got.Size(), queues.MaxBytes)
	}
	m.Value = append(m.Value, 'x')
	_, _, err := layOut(&m, "the-id")
	if poison, ok := errors.AsType[*route.PoisonError](err); !ok || poison.Kind != route.TooLarge {
		t.Errorf("got %v, want an event that is too large", err)
	}
}

// FuzzMessage checks that SQS would take each event, and that a consumer gets it back.
func FuzzMessage(f *testing.F) {
	f.Add("orders", []byte("42"), []byte(`{"a": 1}`), "id", "7")
	f.Add("\ufffe", []byte("a b"), []byte("\xed\xa0\x80"), "traceparent", "\x01")
	f.Add("t", bytes.Repeat([]byte("k"), 129), []byte("\ufffd\x7f\u0085"), "", "")
	f.Add("t", []byte{0xff}, []byte("\ufffe"), "a;b=c", "%zz+")
	f.Fuzz(func(t *testing.T, topic string, key, payload []byte, name, value string) {
		if len(topic)+len(key)+len(payload)+len(name)+len(value) > maxMessageBytes/8 {
			return
		}
		header := route.Header{Key: name, Value: append([]byte{}, value...)}
		entry, size := sent(t, route.Message{Topic: topic, Key: key, Value: payload, Headers: []route.Header{header}})
		if err := queues.CheckBatch([]queues.Entry{entry}); err != nil || size != entry.Size() {
			t.Fatalf("counted %d bytes of %d: %v", size, entry.Size(), err)
		}
		got, err := queues.Message{Body: entry.Body, MessageAttributes: entry.MessageAttributes}.Event()
		isSame := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
		sameContent := got.Topic == topic && isSame(got.Key, key) && isSame(got.Value, payload)
		if err != nil || !sameContent || !maps.Equal(got.Headers, map[string]string{name: value}) {
			t.Errorf("got %+v and %v", got, err)
		}
	})
}
