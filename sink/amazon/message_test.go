package amazon

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/queues"
)

// headersOf returns a source with these headers. Only eventType has the event's type.
func headersOf(names ...string) *config.Routing {
	source := &config.Routing{Headers: map[string]string{"eventType": "type"}}
	source.Columns[decode.RoleType] = "type"
	for _, name := range names {
		source.Headers[name] = "other"
	}
	return source
}

// sent returns m as a FIFO queue gets it from a service, and the size that layOut has counted.
func sent(s *service, m route.Message, configured ...string) (queues.Entry, int) {
	e := s.layOut(&m, config.AttributeHeaders(headersOf(configured...)))
	e.setGroup(m.Key, "the-id")
	entry := sqsEntry("0", &e, m.Value)
	attributes := map[string]queues.Attribute{}
	for name, a := range entry.MessageAttributes {
		attributes[name] = queues.Attribute{DataType: *a.DataType, StringValue: *a.StringValue}
	}
	return queues.Entry{
		Body: *entry.MessageBody, Group: *entry.MessageGroupId, DeduplicationID: *entry.MessageDeduplicationId, MessageAttributes: attributes,
	}, e.size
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
			"walferry-id":      "7", "id": "7", "traceparent": "00-ab-cd-01", "tracestate": "a=b, c=d",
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
		isEqual := func(got queues.Attribute, want string) bool {
			return got == queues.Attribute{DataType: "String", StringValue: want}
		}
		for _, s := range []*service{&sqsService, &snsService} {
			got, _ := sent(s, test.m)
			if got.Body != test.body || got.Group != test.group || !maps.EqualFunc(got.MessageAttributes, test.attributes, isEqual) {
				t.Errorf("%s: got %+v, want %q in group %s with %v", s.name, got, test.body, test.group, test.attributes)
			}
		}
	}
}

// Subscriptions filter by these attributes. Do not change what this test expects.
func TestWhichHeadersBecomeAttributes(t *testing.T) {
	for _, test := range []struct{ headers, value, ofSQS, ofSNS string }{
		{"a", "x", "a eventType id", "a eventType id"},
		{"a b c d traceparent tracestate", "x", "eventType id traceparent tracestate", "a b c eventType"},
		{"traceparent", "x", "eventType id traceparent", "eventType id traceparent"},
		{"AWS.a amazon.a .a a. a..b ä a:b " + strings.Repeat("a", 257), "x", "eventType id", "eventType id"},
		{"a", `{"b": 1}`, "a eventType id", "a eventType id"},
		{"a", "\x00", "eventType id", "a eventType id"},
		{"a", "", "eventType id", "eventType id"},
	} {
		m := route.Message{Topic: "t", Key: []byte("k"), Time: time.Now()} // a tombstone has the most attributes
		m.Add("id", []byte("7"))
		m.Add("eventType", []byte("paid"))
		m.Add("notConfigured", []byte("x"))
		names := strings.Fields(test.headers)
		for _, name := range names {
			m.Add(name, []byte(test.value))
		}
		for s, plain := range map[*service]string{&sqsService: test.ofSQS, &snsService: test.ofSNS} {
			entry, _ := sent(s, m, names...)
			got := strings.Join(slices.Sorted(maps.Keys(entry.MessageAttributes)), " ")
			if want := plain + " walferry-headers walferry-id walferry-key walferry-time walferry-tombstone walferry-topic"; got != want {
				t.Errorf("%s, %.40s: got %s, want %s", s.name, test.headers, got, want)
			}
		}
	}
}

func TestAFilterCanSelectEachType(t *testing.T) {
	for eventType, want := range map[string]string{`App\OrderPaid`: "App%5COrderPaid", "order paid/ü": "order paid/ü"} {
		var m route.Message
		m.Add("eventType", []byte(eventType))
		if entry, _ := sent(&snsService, m); entry.MessageAttributes["eventType"].StringValue != want {
			t.Errorf("got %v, want the eventType %s", entry.MessageAttributes, want)
		}
	}
}

// defaultSettings is a client whose target has no settings of its own.
type defaultSettings struct{ client }

func (defaultSettings) settings(context.Context) (map[string]string, error) { return nil, nil }

func TestTheLargestMessage(t *testing.T) {
	const ofBoth = "walferry-topic String t walferry-headers String id=7&eventType=paid "
	for s, kept := range map[*service]string{&sqsService: ofBoth + "id String 7", &snsService: ofBoth + "walferry-id String 7 eventType String paid"} {
		to := &target{service: s, client: defaultSettings{}, renewal: time.Now().Add(time.Hour)}
		m := route.Message{Topic: "t", Value: bytes.Repeat([]byte("x"), s.defaultLimit-len(strings.ReplaceAll(kept, " ", "")))}
		m.Add("id", []byte("7"))
		m.Add("eventType", []byte("paid"))
		e := s.layOut(&m, []string{"eventType"})
		if err := to.fit(t.Context(), &e); err != nil || e.size != s.defaultLimit {
			t.Errorf("%s: got %d bytes with %v, and %v; want %s", s.name, e.size, e.attributes, err, kept)
		}
		m.Value = append(m.Value, 'x')
		err := to.fit(t.Context(), new(s.layOut(&m, []string{"eventType"})))
		if poison, ok := errors.AsType[*route.PoisonError](err); !ok || poison.Kind != route.TooLarge {
			t.Errorf("%s: got %v, want an event that is too large", s.name, err)
		}
	}
}

// FuzzMessage checks that SQS would take each event, and that a consumer gets it back.
func FuzzMessage(f *testing.F) {
	f.Add("orders", []byte("42"), []byte(`{"a": 1}`), "id", "7")
	f.Add("\ufffe", []byte("a b"), []byte("\xed\xa0\x80"), "traceparent", "\x01")
	f.Add("t", bytes.Repeat([]byte("k"), 129), []byte("\ufffd\x7f\u0085"), "", "")
	f.Add("t", []byte{0xff}, []byte("\ufffe"), "a;b=c", "%zz+")
	f.Add("t", []byte("k"), []byte("x"), "walferry-tombstone", "true")
	f.Fuzz(func(t *testing.T, topic string, key, payload []byte, name, value string) {
		if len(topic)+len(key)+len(payload)+len(name)+len(value) > highestLimit/16 {
			return
		}
		header := route.Header{Key: name, Value: append([]byte{}, value...)}
		entry, size := sent(&sqsService, route.Message{Topic: topic, Key: key, Value: payload, Headers: []route.Header{header}}, name)
		if err := queues.CheckBatch([]queues.Entry{entry}, true); err != nil || size != entry.Size() {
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
