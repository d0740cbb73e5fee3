// Package route turns events into messages: topic, key, value and headers. It does not depend on any particular broker.
package route

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
)

// Config says how events become messages.
type Config struct {
	Sources        []Source // indexed by decode.Event.Source
	PositionHeader string   // name of the header with the event's position; empty: no such header
	Headers        []Header // appended to each message's own headers
	MaxRecord      int      // maximum total size of a message's key, value and header values, in bytes
	Reserved       []string // topics that no event may go to
}

// Source says how the events of one outbox table, or the logical messages, are routed.
type Source struct {
	// Topic is a topic name in which {aggregatetype} stands for the event's aggregate type. Without that placeholder, all events go to one topic.
	Topic string
}

// Message is an event in the form in which any broker can publish it.
type Message struct {
	Topic   string
	Key     []byte   // nil if the message has no key
	Value   []byte   // nil: a tombstone
	Headers []Header // the first header carries the event's id
	// Buffer holds the bytes of Key, Value and the event's headers. Fill overwrites it, and replaces it if it is too small.
	Buffer []byte
}

// Header is a header of a message.
type Header = decode.Header

// Router turns events into messages. Only MayPublish is safe for concurrent use.
type Router struct {
	cfg    Config
	topics []map[string]string // caches topic names, by source index and then by aggregate type
}

// New returns a Router.
func New(cfg Config) *Router {
	topics := make([]map[string]string, len(cfg.Sources))
	for i := range topics {
		topics[i] = map[string]string{}
	}
	return &Router{cfg, topics}
}

// Fill builds the message for ev in m. It copies the event's bytes into m.Buffer once, so m shares no memory with ev. Its errors are *PoisonError.
func (rt *Router) Fill(m *Message, ev *decode.Event) error {
	topic, err := rt.Topic(ev)
	if err != nil {
		return err
	}
	// Check the size before sending. By the time the brokers reject a record, later records of its partition may be in flight (docs/adr/0006).
	size := size(ev)
	if size > rt.cfg.MaxRecord {
		return &PoisonError{Ref(ev, topic), fmt.Sprintf("the record has %d bytes, kafka.max_record allows %d", size, rt.cfg.MaxRecord)}
	}
	b, key := append(slices.Grow(m.Buffer[:0], size+event.MaxPosition), ev.AggregateID...), len(ev.AggregateID)
	if ev.PayloadHex && ev.Payload != nil { // the payload is a hex-encoded bytea: publish the decoded bytes
		digits, ok := bytes.CutPrefix(ev.Payload, []byte(`\x`))
		if b, err = hex.AppendDecode(b, digits); !ok || err != nil {
			return &PoisonError{Ref(ev, topic), "the bytea payload is not in hex form"}
		}
	} else {
		b = append(b, ev.Payload...)
	}
	m.Topic, m.Key, m.Value, m.Headers = topic, b[:key:key], b[key:len(b):len(b)], m.Headers[:0]
	if ev.Payload == nil {
		m.Value = nil
	}
	if ev.AggregateID == nil {
		m.Key = nil
	}
	b = m.add(event.HeaderID, b, append(b, ev.ID...))
	if rt.cfg.PositionHeader != "" {
		b = m.add(rt.cfg.PositionHeader, b, ev.Position.AppendText(b))
	}
	for i := range ev.Headers {
		b = m.add(ev.Headers[i].Key, b, append(b, ev.Headers[i].Value...))
	}
	m.Headers, m.Buffer = append(m.Headers, rt.cfg.Headers...), b
	return nil
}

// add appends a header whose value is after[len(before):], and returns after. Setting the fields in place is faster than appending a complete Header.
func (m *Message) add(key string, before, after []byte) []byte {
	m.Headers = append(m.Headers, Header{})
	h := &m.Headers[len(m.Headers)-1]
	h.Key, h.Value = key, after[len(before):len(after):len(after)]
	return after
}

// size returns the total size in bytes of the event's key, payload, id and own header values.
func size(ev *decode.Event) int {
	size := len(ev.AggregateID) + len(ev.ID) + len(ev.Payload) + ev.Omitted
	if ev.PayloadHex && ev.Payload != nil {
		size -= (len(ev.Payload) + len(`\x`)) / 2 // decoding drops the \x prefix and turns two hex digits into one byte
	}
	for i := range ev.Headers {
		size += len(ev.Headers[i].Value)
	}
	return size
}
