// Package format wraps payloads: in CloudEvents, or in a JSON envelope. Each format is a value for route.Source.Format.
package format

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"mime"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/jsondepth"
	"github.com/walferry/walferry/internal/route"
)

var roleVersion = decode.Role("version")

// Envelope returns the format {"id", "type", "timestamp", "version", "data"}. A tombstone stays one. contentType is the media type of the
// payloads; if it is empty, the type of their column decides.
func Envelope(contentType string) route.Step {
	configured := newContent(contentType)
	var b []byte
	return func(_ context.Context, m *route.Message, ev *decode.Event) (err error) {
		if m.Value == nil {
			return nil
		}
		b = appendString(append(b[:0], `{"id":`...), ev.ID)
		b = appendString(append(b, `,"type":`...), ev.Type)
		if b, err = appendTime(append(b, EnvelopeTime...), m.Time); err != nil {
			return err
		}
		b = appendVersion(append(b, `","version":`...), ev.Value(roleVersion))
		if b, err = configured.of(m, ev).append(append(b, `,"data":`...), m.Value); err != nil {
			return route.InColumn(ev, decode.RolePayload, err)
		}
		b = append(b, '}')
		return setJSON(m, b)
	}
}

// appendVersion appends a whole number as a JSON number, and any other version as a string.
func appendVersion(b, version []byte) []byte {
	if len(version) > 0 && len(bytes.Trim(version, "0123456789")) == 0 && (version[0] != '0' || len(version) == 1) {
		return append(b, version...)
	}
	return appendString(b, version)
}

func setJSON(m *route.Message, value []byte) error {
	m.Value = value
	if !utf8.Valid(value) {
		return route.Reject(route.Format, "a value is not valid UTF-8, which JSON needs")
	}
	return nil
}

// content says what a payload is, and how it is written inside JSON.
type content struct {
	mediaType []byte
	encoding  encoding
}

type encoding int

const (
	noData       encoding = iota // a NULL payload
	validJSON                    // Postgres or the decoder has checked it
	declaredJSON                 // only the configuration says that it is JSON
	text
	binary
)

var jsonType, textType, binaryType = []byte("application/json"), []byte("text/plain"), []byte("application/octet-stream")

// newContent returns what a configured media type says about payloads. It may be empty.
func newContent(mediaType string) content {
	c := content{mediaType: []byte(mediaType), encoding: text}
	if name, _, _ := mime.ParseMediaType(mediaType); strings.HasSuffix(name, "/json") || strings.HasSuffix(name, "+json") {
		c.encoding = declaredJSON
	}
	return c
}

// of returns the content of m's value. c comes from newContent.
func (c content) of(m *route.Message, ev *decode.Event) content {
	column := content{textType, text}
	switch oid := ev.Layout.Types[decode.RolePayload].OID; {
	case ev.Payload == nil && len(m.Value) > 0: // a claim check
		return content{jsonType, validJSON}
	case ev.Payload == nil, m.Value == nil:
		return content{}
	case oid == decode.JSONOID, oid == decode.JSONBOID:
		column = content{jsonType, validJSON}
	case oid == decode.ByteaOID:
		column = content{binaryType, binary}
	}
	switch {
	case len(c.mediaType) == 0:
		return column
	case c.encoding == declaredJSON && column.encoding == validJSON, c.encoding == text && column.encoding == binary:
		c.encoding = column.encoding
	}
	return c
}

// append appends a payload as a JSON value.
func (c content) append(b, payload []byte) ([]byte, error) {
	switch {
	case c.encoding == noData:
		return append(b, "null"...), nil
	case c.encoding == text:
		return appendString(b, payload), nil
	case c.encoding == binary:
		return append(base64.StdEncoding.AppendEncode(append(b, '"'), payload), '"'), nil
	case c.encoding == declaredJSON && !json.Valid(payload):
		return b, route.Reject(route.Format, "the payload %s", jsondepth.Reason(payload, "is not valid JSON, although content_type says so"))
	}
	return append(b, payload...), nil
}

// appendString appends s as a JSON string, and nil as null. It does not check that s is UTF-8.
func appendString(b, s []byte) []byte {
	if s == nil {
		return append(b, "null"...)
	}
	const digits = "0123456789abcdef"
	b, done := append(b, '"'), 0
	for i, c := range s {
		switch {
		case c == '"', c == '\\':
			b, done = append(append(b, s[done:i]...), '\\', c), i+1
		case c < ' ':
			b, done = append(append(b, s[done:i]...), '\\', 'u', '0', '0', digits[c>>4], digits[c&15]), i+1
		}
	}
	return append(append(b, s[done:]...), '"')
}

// timeLayout has a fixed width. So a row has a record of the same size whenever it is read, and is always or never too large.
const timeLayout = "2006-01-02T15:04:05.000000Z"

// appendTime appends an event's time in UTC. If it is unknown, as for most rows that are read from their table, it appends the present time.
func appendTime(b []byte, at time.Time) ([]byte, error) {
	if at.IsZero() {
		at = time.Now()
	}
	if at = at.UTC(); at.Year() < 0 || at.Year() > 9999 {
		return b, route.Reject(route.Format, "its time is not in the years 0 to 9999")
	}
	b = at.AppendFormat(b, time.RFC3339) // package time has a fast path for this layout, and none for timeLayout
	point := len(b) - len("Z")
	b = strconv.AppendInt(b[:point], int64(1e6+at.Nanosecond()/1e3), 10) // a 1, and six digits
	b[point] = '.'
	return append(b, 'Z'), nil
}

// What precedes the time in a value. These texts cannot occur inside a JSON string, and the formats write the time before the data.
const (
	EnvelopeTime   = `,"timestamp":"`
	CloudEventTime = `,"time":"`
)

// WithoutTime returns a value without its time, for comparisons. marker is EnvelopeTime or CloudEventTime. It does not change value.
func WithoutTime(value []byte, marker string) []byte {
	if before, after, _ := bytes.Cut(value, []byte(marker)); len(after) > len(timeLayout) {
		return slices.Concat(before, after[len(timeLayout):])
	}
	return value
}
