package sqs

import (
	"bytes"
	"encoding/base64"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/impl/broker/sender"
	"github.com/walferry/walferry/internal/impl/broker/window"
	"github.com/walferry/walferry/route"
)

// The attributes of a message. They are a stored format, which docs/guides/sqs.md describes. A message has at most nine, and SQS allows ten.
const (
	attributeTopic     = "walferry-topic"
	attributeKey       = "walferry-key"
	attributeEmptyKey  = "walferry-empty-key" // an attribute cannot be empty
	attributeTime      = "walferry-time"
	attributeHeaders   = "walferry-headers" // all of the event, encoded like the query of a URL
	attributeEncoding  = "walferry-encoding"
	attributeTombstone = "walferry-tombstone"
)

const (
	maxMessageBytes = 1 << 20 // of the body and the attributes
	maxGroupBytes   = 128
	attributeType   = "String"
)

// message is an event on its way.
type message = sender.Message[envelope]

// envelope is an event as SQS takes it, except for a payload. That is copied only for a request, so that waiting events take less memory.
type envelope struct {
	deduplicationID string
	group           string
	attributes      []attribute
	placeholder     string // the body, if the event has no bytes for it
	inBase64        bool
}

type attribute struct{ name, value string }

// layOut returns the envelope of m, and the size that SQS counts for the message.
func layOut(m *route.Message, deduplicationID string) (e envelope, size int, err error) {
	e = envelope{deduplicationID: deduplicationID, group: groupOf(m.Key, deduplicationID), attributes: make([]attribute, 0, 5)}
	size = e.chooseBody(m.Value)
	e.describe(m)
	for _, a := range e.attributes {
		size += len(a.name) + len(attributeType) + len(a.value)
	}
	if size > maxMessageBytes {
		return envelope{}, 0, route.Reject(route.TooLarge, "it has %d bytes with its encoding and attributes, SQS allows %d", size, maxMessageBytes)
	}
	return e, size, nil
}

// groupOf returns the message group, within which SQS keeps the order.
func groupOf(key []byte, deduplicationID string) string {
	fits := 0 < len(key) && len(key) <= maxGroupBytes
	isForbidden := func(c rune) bool { return c <= ' ' || c > '~' }
	switch {
	case key == nil: // the event has no order, so it shall wait for no other
		return deduplicationID
	case fits && !bytes.ContainsFunc(key, isForbidden):
		return string(key)
	}
	return window.Digest(key)
}

// chooseBody decides how the payload is sent, and returns the size of the body.
func (e *envelope) chooseBody(payload []byte) int {
	switch {
	case payload == nil:
		e.placeholder = "null"
		e.add(attributeTombstone, "true")
	case len(payload) == 0:
		e.placeholder = `""`
		e.add(attributeEncoding, "empty")
	case isText(payload):
		return len(payload)
	default:
		e.inBase64 = true
		e.add(attributeEncoding, "base64")
		return base64.StdEncoding.EncodedLen(len(payload))
	}
	return len(e.placeholder)
}

// describe adds the attributes for all of m but its payload.
func (e *envelope) describe(m *route.Message) {
	e.add(attributeTopic, url.PathEscape(m.Topic))
	e.add(attributeKey, url.PathEscape(string(m.Key)))
	if m.Key != nil && len(m.Key) == 0 {
		e.add(attributeEmptyKey, "true")
	}
	if !m.Time.IsZero() {
		e.add(attributeTime, m.Time.UTC().Format(time.RFC3339Nano))
	}
	e.add(attributeHeaders, encodeHeaders(m.Headers))
	for _, name := range []string{event.HeaderID, "traceparent", "tracestate"} { // for tools that do not know walferry
		if value, _ := m.Header(name); isText(value) {
			e.add(name, string(value))
		}
	}
}

// add adds an attribute, unless it is empty.
func (e *envelope) add(name, value string) {
	if value != "" {
		e.attributes = append(e.attributes, attribute{name, value})
	}
}

// encodeHeaders keeps the order of headers, repeated names and any bytes. A header without a value has no equals sign.
func encodeHeaders(headers []route.Header) string {
	pairs := make([]string, len(headers))
	for i, h := range headers {
		pairs[i] = url.QueryEscape(h.Key)
		if h.Value != nil {
			pairs[i] += "=" + url.QueryEscape(string(h.Value))
		}
	}
	return strings.Join(pairs, "&")
}

// isText reports whether b is UTF-8 with only the characters that SQS allows, which are those of XML.
func isText(b []byte) bool {
	for _, c := range b {
		isSpace := c == '\t' || c == '\n' || c == '\r'
		if c < ' ' && !isSpace {
			return false
		}
	}
	return utf8.Valid(b) && !bytes.Contains(b, []byte("\uFFFE")) && !bytes.Contains(b, []byte("\uFFFF"))
}

// entry returns the entry of a batch, without its id. It shares no memory that a later message reuses.
func (e *envelope) entry(payload []byte) types.SendMessageBatchRequestEntry {
	attributes := make(map[string]types.MessageAttributeValue, len(e.attributes))
	dataType := new(attributeType)
	for _, a := range e.attributes {
		attributes[a.name] = types.MessageAttributeValue{DataType: dataType, StringValue: new(a.value)}
	}
	return types.SendMessageBatchRequestEntry{
		MessageBody:            new(e.body(payload)),
		MessageAttributes:      attributes,
		MessageGroupId:         new(e.group),
		MessageDeduplicationId: new(e.deduplicationID),
	}
}

func (e *envelope) body(payload []byte) string {
	switch {
	case e.placeholder != "":
		return e.placeholder
	case e.inBase64:
		return base64.StdEncoding.EncodeToString(payload)
	}
	return string(payload)
}
