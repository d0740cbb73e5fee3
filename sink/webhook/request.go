package webhook

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/sender"
	"github.com/walferry/walferry/sink/window"
)

// The headers of a request. The package consume/webhook reads them.
const (
	headerID        = "Webhook-Id"
	headerTimestamp = "Webhook-Timestamp"
	headerSignature = "Webhook-Signature"
	headerType      = "Content-Type"
	headerTopic     = "Walferry-Topic"
	headerKey       = "Walferry-Key"
	headerTime      = "Walferry-Time"
	headerAll       = "Walferry-Headers" // those of the event, encoded like the query of a URL
	headerTombstone = "Walferry-Tombstone"
	headerEncoding  = "Walferry-Encoding"
	headerBatch     = "Walferry-Batch" // the number of events
)

const (
	typeJSON, typeText = "application/json", "text/plain; charset=utf-8"
	maxHeaders         = 32 << 10 // of an event, with its key
)

// elementBytes is about what an event needs in a batch besides its own bytes.
const elementBytes = 400

// message is an event on its way.
type message = sender.Message[content]

// content is what a request needs of an event besides its route.Message.
type content struct {
	id     string
	column uint32   // the type of the payload; 0 if the value does not come from that column
	unset  []string // the configured headers whose columns are NULL; a row's own header must not take their place
}

// request is a request without its signature. It shares no memory with a message.
type request struct {
	header http.Header
	body   []byte
}

// sign adds a signature for each key.
func (r request) sign(keys [][]byte, now time.Time) {
	timestamp, signatures := strconv.FormatInt(now.Unix(), 10), make([]string, len(keys))
	for i, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(r.header.Get(headerID) + "." + timestamp + "."))
		mac.Write(r.body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	r.header.Set(headerTimestamp, timestamp)
	r.header.Set(headerSignature, strings.Join(signatures, " "))
}

// layout turns events into requests.
type layout struct {
	ids     *window.IDs
	sources []*config.Routing
	// own are the headers of every event that are HTTP headers too, besides those that its source names. A row cannot choose such a name.
	own []string
}

func newLayout(database string, cfg broker.Config) *layout {
	l := &layout{ids: window.NewIDs(database, cfg), sources: cfg.Sources, own: []string{
		event.HeaderID, event.HeaderSource, event.HeaderReplay, event.HeaderClaimCheck, event.HeaderDatabase, event.HeaderTable, "traceparent", "tracestate",
	}}
	if cfg.Route.PositionHeader != "" {
		l.own = append(l.own, cfg.Route.PositionHeader)
	}
	return l
}

// prepare notes what a request needs of ev, and returns its size in a batch.
func (l *layout) prepare(m *message, ev *decode.Event) (int, error) {
	size := len(m.Key)
	for _, h := range m.Headers {
		size += len(h.Key) + len(h.Value)
	}
	if size > maxHeaders {
		return 0, route.Reject(route.TooLarge, "its key and headers have %d bytes, and the limit for webhooks is %d", size, maxHeaders)
	}
	own := &m.Data.Own
	own.id = "msg_" + l.ids.OfEvent(&m.Message, &m.Ref, ev)
	if ev.Layout != nil && ev.Payload != nil && !m.Claimed {
		own.column = ev.Layout.Types[decode.RolePayload].OID
	}
	for name := range l.sources[m.Ref.Source].Headers {
		if !slices.ContainsFunc(ev.Headers, func(h decode.Header) bool { return h.Key == name }) {
			own.unset = append(own.unset, name)
		}
	}
	return len(m.Buffer) + elementBytes, nil
}

// request returns the request for messages. Without asArray, there is only one.
func (l *layout) request(messages []*message, asArray bool) request {
	if asArray {
		return l.batch(messages)
	}
	return l.single(messages[0])
}

// single returns the request for one event.
func (l *layout) single(m *message) request {
	source := l.sources[m.Ref.Source]
	cloudEvent := source.Format == config.CloudEventsBinary || source.Format == config.CloudEventsStructured
	r := request{header: l.headers(m, source, cloudEvent)}
	if m.Value == nil {
		r.header.Set(headerTombstone, "true")
	}
	if cloudEvent { // its binding says what the body is
		r.body = bytes.Clone(m.Value)
		return r
	}
	r.header.Set(headerType, typeJSON)
	switch column := m.Data.Own.column; {
	case m.Value == nil:
		r.body = []byte("null")
	case source.Format == config.Payload && source.ContentType != "" && !m.Claimed:
		r.header.Set(headerType, source.ContentType)
		r.body = bytes.Clone(m.Value)
	case column == decode.ByteaOID && source.Format != config.Envelope, !utf8.Valid(m.Value):
		r.header.Set(headerEncoding, "base64")
		r.body = append(base64.StdEncoding.AppendEncode([]byte{'"'}, m.Value), '"')
	default:
		r.body = bytes.Clone(m.Value)
		if column != decode.JSONOID && column != decode.JSONBOID && !json.Valid(r.body) {
			r.header.Set(headerType, typeText)
		}
	}
	return r
}

func (l *layout) headers(m *message, source *config.Routing, cloudEvent bool) http.Header {
	header, all := make(http.Header, 16), make([]string, 0, len(m.Headers))
	for _, h := range m.Headers {
		switch attribute, ok := strings.CutPrefix(h.Key, "ce_"); {
		case slices.Contains(m.Data.Own.unset, h.Key):
		case cloudEvent && ok:
			header.Set("ce-"+attribute, escape(h.Value))
			continue
		case cloudEvent && h.Key == "content-type": // the format has set it
			header.Set(headerType, string(h.Value))
		case h.Value != nil && (source.Headers[h.Key] != "" || slices.Contains(l.own, h.Key)) && header.Values(h.Key) == nil:
			header.Set(h.Key, fieldValue(h))
		}
		pair := url.QueryEscape(h.Key)
		if h.Value != nil {
			pair += "=" + url.QueryEscape(string(h.Value))
		}
		all = append(all, pair)
	}
	header.Set(headerAll, strings.Join(all, "&"))
	header.Set(headerID, m.Data.Own.id)
	header.Set(headerTopic, escape([]byte(m.Topic)))
	if m.Key != nil {
		header.Set(headerKey, escape(m.Key))
	}
	if !m.Time.IsZero() {
		header.Set(headerTime, m.Time.UTC().Format(time.RFC3339Nano))
	}
	return header
}

// fieldValue returns the value of an HTTP header. tracestate has a grammar of its own, with spaces and without escapes.
func fieldValue(h route.Header) string {
	isPlain := !bytes.ContainsFunc(h.Value, func(c rune) bool { return c != '\t' && (c < ' ' || c > '~') })
	if h.Key == "tracestate" && isPlain {
		return string(h.Value)
	}
	return escape(h.Value)
}

// escape percent-encodes a value, as the HTTP binding of CloudEvents says in section 3.1.3.2.
func escape(value []byte) string {
	var b strings.Builder
	b.Grow(len(value))
	for _, c := range value {
		if c > ' ' && c <= '~' && c != '"' && c != '%' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// batch returns a request whose body is a JSON array. Each element has the headers and the body that its event would have alone.
func (l *layout) batch(messages []*message) request {
	var body []byte
	ids := make([][]byte, len(messages))
	for i, m := range messages {
		r, headers := l.single(m), map[string]string{}
		for name, values := range r.header {
			headers[strings.ToLower(name)] = values[0]
		}
		encoded, _ := json.Marshal(headers) // marshaling strings cannot fail
		body, ids[i] = append(append(body, `,{"headers":`...), encoded...), []byte(m.Data.Own.id)
		embedded := isJSON(r)
		if embedded {
			body = append(append(body, `,"body":`...), r.body...)
		}
		if !embedded || len(bytes.TrimSpace(r.body)) < len(r.body) { // a parser drops the space around a value
			body = append(base64.StdEncoding.AppendEncode(append(body, `,"body_base64":"`...), r.body), '"')
		}
		body = append(body, '}')
	}
	body[0] = '[' // instead of the first comma
	header := http.Header{headerID: {"batch_" + window.Digest(ids...)}, headerType: {typeJSON}, headerBatch: {strconv.Itoa(len(messages))}}
	return request{header, append(body, ']')}
}

func isJSON(r request) bool {
	return strings.Contains(r.header.Get(headerType), "json") && json.Valid(r.body) && utf8.Valid(r.body)
}
