package amazon

import (
	"bytes"
	"encoding/base64"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/sender"
	"github.com/walferry/walferry/sink/window"
)

// The attributes of a message. They are a stored format, which docs/guides/sqs.md describes.
const (
	attributeID        = "walferry-id" // Spring overwrites the attribute id
	attributeTopic     = "walferry-topic"
	attributeKey       = "walferry-key"
	attributeEmptyKey  = "walferry-empty-key" // an attribute cannot be empty
	attributeTime      = "walferry-time"
	attributeHeaders   = "walferry-headers" // all of the event, encoded like the query of a URL
	attributeEncoding  = "walferry-encoding"
	attributeTombstone = "walferry-tombstone"
)

const (
	maxAttributes = 10
	maxGroupBytes = 128
	attributeType = "String"
)

// message is an event on its way.
type message = sender.Message[envelope]

// envelope is an event as SQS and SNS take it, except for a payload. That is copied only for a request, so that waiting events take less memory.
type envelope struct {
	group, deduplicationID *string // nil unless the target is FIFO

	attributes  []attribute
	required    int    // the number of attributes, from the first, that shrinkTo keeps
	placeholder string // the body, if the event has no bytes for it
	inBase64    bool
	size        int // as AWS counts it
}

type attribute struct{ name, value string }

func (a attribute) size() int { return len(a.name) + len(attributeType) + len(a.value) }

// commonHeaders are attributes for tools that do not know walferry.
var commonHeaders = []string{"traceparent", "tracestate", event.HeaderID}

// shrinkTo leaves out the attributes for which that size has no room, unless they are required.
func (e *envelope) shrinkTo(size int) {
	optional := slices.Clone(e.attributes[e.required:])
	e.attributes = e.attributes[:e.required]
	for _, a := range optional {
		e.size -= a.size()
	}
	for _, a := range optional {
		if e.size+a.size() <= size {
			e.add(a.name, a.value)
		}
	}
}

// setGroup adds what a FIFO target needs.
func (e *envelope) setGroup(key []byte, deduplicationID string) {
	e.group = new(groupOf(key, deduplicationID))
	e.deduplicationID = &deduplicationID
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
}

// copyHeaders adds an attribute for each of the named headers. convert returns its value, or "" to leave it out.
func (e *envelope) copyHeaders(m *route.Message, names []string, convert func([]byte) string) {
	for _, name := range names {
		isPresent := slices.ContainsFunc(e.attributes, func(a attribute) bool { return a.name == name })
		value, _ := m.Header(name)
		if !isPresent {
			e.add(name, convert(value))
		}
	}
}

// add adds an attribute, unless it is empty or one too many.
func (e *envelope) add(name, value string) {
	if value != "" && len(e.attributes) < maxAttributes {
		a := attribute{name, value}
		e.attributes = append(e.attributes, a)
		e.size += a.size()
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

// ifText returns "" for a value that SQS does not allow.
func ifText(value []byte) string {
	if !isText(value) {
		return ""
	}
	return string(value)
}

// forFilters percent-encodes a value that would need escapes in a JSON string. Without its attribute, no filter could select the event.
func forFilters(value []byte) string {
	if !isText(value) || bytes.ContainsAny(value, "\"\\\t\n\r") {
		return url.PathEscape(string(value))
	}
	return string(value)
}

// entriesOf returns the entries of a request, in the type of a client.
func entriesOf[T any](batch []*message, entry func(id string, e *envelope, payload []byte) T) []T {
	entries := make([]T, len(batch))
	for i, m := range batch {
		entries[i] = entry(strconv.Itoa(i), &m.Data.Own, m.Value)
	}
	return entries
}

// attributesAs returns the attributes of e, in the type of a client.
func attributesAs[T any](e *envelope, convert func(dataType, value *string) T) map[string]T {
	attributes := make(map[string]T, len(e.attributes))
	dataType := new(attributeType)
	for _, a := range e.attributes {
		attributes[a.name] = convert(dataType, new(a.value))
	}
	return attributes
}

// body shares no memory with payload, which a later message reuses.
func (e *envelope) body(payload []byte) string {
	switch {
	case e.placeholder != "":
		return e.placeholder
	case e.inBase64:
		return base64.StdEncoding.EncodeToString(payload)
	}
	return string(payload)
}
