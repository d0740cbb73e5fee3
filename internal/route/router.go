// Package route turns events into messages: topic, key, value and headers. It does not depend on any particular broker.
package route

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
)

// Config says how events become messages. Its steps may have state, so all Routers of one Config must be used by the same goroutine.
type Config struct {
	Sources        []Source // indexed by decode.Event.Source
	TopicPrefix    string   // is put before the name of each topic
	PositionHeader string   // name of the header with the event's position; empty: no such header
	Headers        []Header // appended to each message's own headers
	MaxRecord      int      // maximum total size of a message's key, value and header values, in bytes
	Reserved       []string // topics that no event may go to
	Database       string   // if not empty, claim checks have it in event.HeaderDatabase; it is also the entry in event.HeaderTable
	OtherBroker    bool     // the reasons of poison do not name Kafka
	// IllegalTopic says why the broker does not allow a topic name, or returns "". If it is nil, Kafka's rules apply: see IllegalTopic and Collides.
	IllegalTopic func(name string) string

	// Gone, if not nil, reports whether the row of an event was deleted. Such an event cannot be a claim check.
	Gone func(context.Context, *decode.Event) (bool, error)
}

// Source says how the events of one outbox table, or of one message prefix, are routed.
type Source struct {
	Topic   Template
	Rename  func(topic string) string // if not nil, changes the name that Topic gives; its results are cached
	Allowed []string                  // patterns for decode.Match; if there are any, the topic must match one
	Steps   []Step                    // run in this order
	// KeyBytes decodes the aggregate ID of a row if its column is a bytea. Otherwise the key is the text that Postgres prints.
	KeyBytes bool
	// ClaimCheck replaces the value of a message that is too large with a reference to its row. The steps then see a NULL payload.
	ClaimCheck bool
	// Format, if not nil, is the last step. For a claim check, it sees a NULL payload, and the reference as the value.
	Format Step
	// NamesTable adds event.HeaderTable to a message with a serial ID, because another table may have the same event.
	NamesTable bool
	// SharesTopics says that such a table may be in the same database, and have the same topic.
	SharesTopics bool
}

// A Step changes the message of an event. The message starts with its topic, the aggregate ID as key, the payload as value (a bytea is
// decoded), the header id, and the headers of the event. A Step may replace any of these but the topic. It must keep a header named id, and
// must not overwrite bytes that it did not create. What it puts into m has to stay valid only until its next call.
//
// If the event is at fault, the error comes from Reject. Any other error ends the session.
type Step func(ctx context.Context, m *Message, ev *decode.Event) error

// AnyPartition is the Partition of a message whose key chooses the partition.
const AnyPartition = -1

// Message is an event in the form in which any broker can publish it.
type Message struct {
	Topic     string
	Partition int32     // AnyPartition, or the partition that the event names
	Time      time.Time // the event's own time, or else that of its commit; zero if unknown
	Key       []byte    // nil if the message has no key
	Value     []byte    // nil: a tombstone
	Headers   []Header
	Claimed   bool // it is a claim check: after the steps, a reference replaces Value
	// Properties has the exchange and the properties that columns give to a message for RabbitMQ.
	Properties map[string]string
	// Typed names the headers whose values are JSON, and are sent to RabbitMQ with their types.
	Typed []string
	// Buffer holds the bytes of Key, Value and the event's headers. Fill overwrites it, and replaces it if it is too small.
	Buffer []byte
}

// Header is a header of a message.
type Header = decode.Header

// Header returns the value of the first header with that key.
func (m *Message) Header(key string) (value []byte, ok bool) {
	for i := range m.Headers {
		if m.Headers[i].Key == key {
			return m.Headers[i].Value, true
		}
	}
	return nil, false
}

// ID returns the value of the header id, which identifies the event in its topic. A format may have encoded it.
func (m *Message) ID() []byte {
	id, _ := m.Header(event.HeaderID)
	return id
}

// Add appends a header, without a copy of its value.
func (m *Message) Add(key string, value []byte) {
	m.Headers = append(m.Headers, Header{}) // setting the fields in place is faster than appending a complete Header
	h := &m.Headers[len(m.Headers)-1]
	h.Key, h.Value = key, value
}

// Router turns events into messages. It is not safe for concurrent use.
type Router struct {
	cfg                Config
	topics             []map[string]string // caches checked names of topics, by source index and then by what the template gives
	name, key, payload []byte              // scratch space for a topic's name, and for decoded bytea values
}

// New returns a Router.
func New(cfg Config) *Router {
	topics := make([]map[string]string, len(cfg.Sources))
	for i := range topics {
		topics[i] = map[string]string{}
	}
	return &Router{cfg: cfg, topics: topics, key: []byte{}, payload: []byte{}}
}

// Fill builds the message for ev in m. It copies the event's bytes into m.Buffer, so m shares no memory with ev. If the event can never be
// published, the error is a *PoisonError.
func (rt *Router) Fill(ctx context.Context, m *Message, ev *decode.Event) error {
	topic, err := rt.Topic(ev)
	if err != nil {
		return err
	}
	m.Topic = topic[len(rt.cfg.TopicPrefix):] // steps do the same whatever the prefix is
	size, err := rt.draft(ctx, m, ev, nil)
	if err == nil && size > rt.cfg.MaxRecord && rt.cfg.Sources[ev.Source].ClaimCheck {
		size, err = rt.claimCheck(ctx, m, *ev)
	}
	// Check the size before sending. By the time the brokers reject a record, later records of its partition may be in flight (docs/adr/0006).
	if err == nil && size > rt.cfg.MaxRecord {
		err = inLargeColumn(ev, size, Reject(TooLarge, "the record has %d bytes, kafka.max_record allows %d", size, rt.cfg.MaxRecord))
	}
	if err != nil {
		if poison, ok := errors.AsType[*PoisonError](err); ok {
			return &PoisonError{Ref(ev, topic), poison.Kind, rt.word(poison.Reason), poison.Column}
		}
		return err
	}
	m.Topic = topic
	rt.pack(m, ev, size)
	return nil
}

// draft fills m with bytes that belong to the event and to the steps, and returns the size of the message. reference is nil, or the
// value of a claim check.
func (rt *Router) draft(ctx context.Context, m *Message, ev *decode.Event, reference []byte) (size int, err error) {
	m.Partition, m.Time, m.Value, m.Headers = AnyPartition, ev.Committed, ev.Payload, m.Headers[:0]
	m.Claimed, m.Properties, m.Typed = reference != nil, nil, nil
	if m.Key, err = rt.Key(ev); err != nil {
		return 0, err
	}
	if ev.PayloadHex && ev.Payload != nil {
		if !decodeBytea(&rt.payload, ev.Payload) {
			return 0, InColumn(ev, decode.RolePayload, Reject(Invalid, "the bytea payload is not in hex form"))
		}
		m.Value = rt.payload
	}
	m.Add(event.HeaderID, ev.ID)
	m.Headers = append(m.Headers, ev.Headers...)
	// Steps must not see a value that was cut. Nor do they get one of that size from a table, because parsing it may take many times as much memory.
	if ev.Omitted > 0 || len(m.Value) > 2*rt.cfg.MaxRecord {
		return max(m.size()+ev.Omitted, rt.cfg.MaxRecord+1), nil
	}
	source := &rt.cfg.Sources[ev.Source]
	for _, step := range source.Steps {
		if err := step(ctx, m, ev); err != nil {
			return 0, err
		}
	}
	if reference != nil {
		m.Value = reference
		m.Add(event.HeaderClaimCheck, []byte("true"))
		if rt.cfg.Database != "" {
			m.Add(event.HeaderDatabase, []byte(rt.cfg.Database))
		}
	}
	if source.Format != nil {
		err = source.Format(ctx, m, ev)
	}
	return m.size(), err
}

// Key returns the key that the message of ev starts with. It is valid until the next call of Key or Fill.
func (rt *Router) Key(ev *decode.Event) ([]byte, error) {
	if !rt.cfg.Sources[ev.Source].KeyBytes || ev.AggregateID == nil || ev.Layout.Types[decode.RoleAggregateID].OID != decode.ByteaOID {
		return ev.AggregateID, nil
	}
	if !decodeBytea(&rt.key, ev.AggregateID) {
		return nil, InColumn(ev, decode.RoleAggregateID, Reject(Invalid, "the bytea key is not in hex form"))
	}
	return rt.key, nil
}

// decodeBytea overwrites *buffer with the bytes of a bytea, and reports whether text is in Postgres' hex form.
func decodeBytea(buffer *[]byte, text []byte) bool {
	digits, ok := bytes.CutPrefix(text, []byte(`\x`))
	decoded, err := hex.AppendDecode((*buffer)[:0], digits)
	*buffer = decoded
	return ok && err == nil
}

// freeFraming is how many bytes the names and lengths of a message's headers may take before they count towards its size. A sink leaves
// room for that many. Without a limit, an event that names its own headers could be of any size.
const freeFraming = 512

// size returns the total size in bytes of key, value and header values.
func (m *Message) size() int {
	size, framing := len(m.Key)+len(m.Value), 0
	for i := range m.Headers {
		size += len(m.Headers[i].Value)
		framing += len(m.Headers[i].Key) + 8
	}
	return size + max(framing-freeFraming, 0)
}

// pack copies the bytes of m into m.Buffer, and adds the headers that all messages have.
func (rt *Router) pack(m *Message, ev *decode.Event, size int) {
	tableBytes := rt.tableBytes(ev)
	b := slices.Grow(m.Buffer[:0], size+event.MaxPosition+tableBytes)
	b = move(move(b, &m.Key), &m.Value)
	for i := range m.Headers {
		b = move(b, &m.Headers[i].Value)
	}
	if tableBytes > 0 {
		start := len(b)
		for _, part := range [...]string{rt.cfg.Database, "/", ev.Layout.Schema, ".", ev.Layout.Table} {
			b = append(b, part...)
		}
		m.Add(event.HeaderTable, b[start:len(b):len(b)])
	}
	if !ev.Position.InWAL() && ev.Position.SystemID != "" { // the dead letter of a row that was read from its table
		m.Add(event.HeaderSource, []byte(event.SourceTable))
	} else if rt.cfg.PositionHeader != "" && !ev.Position.IsRowName() {
		start := len(b)
		b = ev.Position.AppendText(b)
		m.Add(rt.cfg.PositionHeader, b[start:len(b):len(b)])
	}
	m.Headers, m.Buffer = append(m.Headers, rt.cfg.Headers...), b
}

// tableBytes returns the length of event.HeaderTable, or 0 if ev gets none. It does not count towards MaxRecord, like the position.
func (rt *Router) tableBytes(ev *decode.Event) int {
	if !rt.cfg.Sources[ev.Source].NamesTable || !isSerial(ev.ID) {
		return 0
	}
	return len(rt.cfg.Database) + len("/.") + len(ev.Layout.Schema) + len(ev.Layout.Table)
}

// isSerial reports whether an ID is a whole number, as the package consume/event does.
func isSerial(id []byte) bool {
	digits := bytes.TrimPrefix(id, []byte("-"))
	return len(digits) > 0 && !slices.ContainsFunc(digits, func(c byte) bool { return c < '0' || c > '9' })
}

// move appends *value to b, and makes *value refer to the copy. nil stays nil.
func move(b []byte, value *[]byte) []byte {
	if *value == nil {
		return b
	}
	start := len(b)
	b = append(b, *value...)
	*value = b[start:len(b):len(b)]
	return b
}

func (rt *Router) word(reason string) string {
	if rt.cfg.OtherBroker {
		return withoutKafka.Replace(reason)
	}
	return reason
}

// claimCheck is like draft, but the value is a reference to the event's row.
func (rt *Router) claimCheck(ctx context.Context, m *Message, ev decode.Event) (size int, err error) {
	if rt.cfg.Gone != nil {
		if gone, err := rt.cfg.Gone(ctx, &ev); gone || err != nil {
			return 0, cmp.Or(err, Reject(TooLarge, "the record is larger than kafka.max_record, and a claim check would refer to a row that is deleted"))
		}
	}
	ev.Payload, ev.Omitted = nil, ev.Omitted-ev.PayloadOmitted
	reference, _ := json.Marshal(event.ClaimCheck{Schema: ev.Layout.Schema, Table: ev.Layout.Table, ID: string(ev.ID)}) // strings have no error
	return rt.draft(ctx, m, &ev, reference)
}

// Topic returns the topic for ev. It returns a *PoisonError if the name is reserved, not allowed, or illegal for the broker. The check is needed because
// any writer to the outbox can choose the values of the placeholders.
func (rt *Router) Topic(ev *decode.Event) (string, error) {
	source, cache := &rt.cfg.Sources[ev.Source], rt.topics[ev.Source]
	b, err := source.Topic.Append(rt.name[:0], ev)
	if err != nil {
		return "", err
	}
	rt.name = b
	if name, ok := cache[string(b)]; ok {
		return name, nil
	}
	name, reason := rt.check(source, string(b))
	if reason != "" {
		return "", &PoisonError{Ref(ev, ""), Unroutable, rt.word(reason), rt.faultyColumns(source, ev)}
	}
	if len(cache) < maxCached && len(b) < maxCached {
		cache[string(b)] = name
	}
	return name, nil
}

// check returns the topic for the name that a template has given, or why there is none. The name is user data, so the reason shows at most
// one character of it.
func (rt *Router) check(source *Source, name string) (topic, reason string) {
	if source.Rename != nil {
		name = source.Rename(name)
	}
	topic = rt.cfg.TopicPrefix + name
	switch illegal := rt.illegal(topic); {
	case illegal != "":
		return "", "its values do not make a legal topic name: " + illegal
	case rt.isReserved(topic):
		return "", "its topic is for walferry alone, checkpoint.topic or kafka.dead_letter_topic"
	case !Allows(source.Allowed, name):
		return "", "its topic is not among allowed_topics"
	}
	return topic, ""
}

func (rt *Router) illegal(topic string) string {
	if rt.cfg.IllegalTopic != nil {
		return rt.cfg.IllegalTopic(topic)
	}
	return IllegalTopic(topic)
}

func (rt *Router) isReserved(topic string) bool {
	return slices.ContainsFunc(rt.cfg.Reserved, func(own string) bool { return topic == own || rt.cfg.IllegalTopic == nil && Collides(topic, own) })
}

// faultyColumns names the first column of the topic whose value is illegal in any name, or else all of its columns.
func (rt *Router) faultyColumns(source *Source, ev *decode.Event) string {
	var all []string
	for _, p := range source.Topic {
		if p.column < 0 {
			continue
		}
		if source.Rename == nil && rt.illegal("x"+string(ev.Value(p.column))) != "" {
			return columnOf(ev, p)
		}
		all = append(all, columnOf(ev, p))
	}
	return strings.Join(all, ", ")
}

// Patterns returns patterns for decode.Match. Every topic of the source matches one of them.
func (s Source) Patterns() []string {
	switch pattern := s.Topic.Pattern(); {
	case s.Rename == nil && (len(s.Allowed) == 0 || !strings.Contains(pattern, "*")):
		return []string{pattern}
	case len(s.Allowed) > 0:
		return s.Allowed
	}
	return []string{"*"}
}
