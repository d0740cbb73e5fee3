package format

import (
	"bytes"
	"context"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

const (
	// HeaderTime names the header with the time of a CloudEvent in binary mode.
	HeaderTime = "ce_time"
	// TablePath ends the default source. Source and id together must be unique, and each table may count its ids from 1.
	TablePath = "/{table.schema}/{table.name}"

	headerContentType = "content-type"
	attributePrefix   = "ce_"
)

var specVersion, structuredType = []byte("1.0"), []byte("application/cloudevents+json")

// ownHeaders are the headers that no column may set.
var ownHeaders = []string{headerContentType, "ce_specversion", "ce_id", "ce_source", "ce_type", HeaderTime, "ce_datacontenttype", "ce_data"}

// CloudEvents returns the format of CloudEvents 1.0 with its Kafka protocol binding, in structured or binary mode. source is passed to
// [Source], and contentType is as for [Envelope]. Each header ce_NAME of a message becomes the attribute NAME.
func CloudEvents(structured bool, source, contentType string) route.Step {
	return (&cloudEvents{structured: structured, template: source, configured: newContent(contentType)}).step
}

// Source returns the attribute source for the events of a table: template with {table.schema} and {table.name} replaced.
func Source(template, schema, table string) string {
	if table == "" { // a logical message
		return strings.TrimSuffix(template, TablePath)
	}
	escape := func(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }
	return strings.ReplaceAll(strings.ReplaceAll(template, "{table.schema}", escape(schema)), "{table.name}", escape(table))
}

// AllowsHeader reports whether a column may set the header with that name in a CloudEvent.
func AllowsHeader(key string) bool {
	if len(key) < len(attributePrefix) || !strings.EqualFold(key[:len(attributePrefix)], attributePrefix) {
		return !isOwn(key)
	}
	name := strings.TrimPrefix(key, attributePrefix)
	return name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") == "" && !isOwn(key)
}

// isOwn ignores case, as the SDKs do when they read headers.
func isOwn(key string) bool {
	return slices.ContainsFunc(ownHeaders, func(own string) bool { return len(own) == len(key) && strings.EqualFold(own, key) })
}

func isAttribute(h route.Header) bool { return strings.HasPrefix(h.Key, attributePrefix) }

// isString reports whether a value is allowed for an attribute.
func isString(value []byte) bool {
	return len(bytes.TrimSpace(value)) > 0 && utf8.Valid(value) && !bytes.ContainsFunc(value, unicode.IsControl)
}

type cloudEvents struct {
	structured bool
	template   string
	configured content

	layout              *decode.Layout // the table that source was made for
	source, time, value []byte
}

func (c *cloudEvents) step(_ context.Context, m *route.Message, ev *decode.Event) error {
	m.Headers = slices.DeleteFunc(m.Headers, func(h route.Header) bool { return isOwn(h.Key) || isAttribute(h) && len(h.Value) == 0 })
	if err := checkAttributes(m, ev); err != nil {
		return err
	}
	if err := c.addAttributes(m, ev); err != nil {
		return err
	}
	data := c.configured.of(m, ev)
	if c.structured && m.Value != nil { // a tombstone has no value, so it needs binary mode
		return c.structure(m, ev, data)
	}
	if data.encoding != noData {
		m.Add(headerContentType, data.mediaType)
	}
	return nil
}

// checkAttributes rejects an event whose columns would make an invalid CloudEvent.
func checkAttributes(m *route.Message, ev *decode.Event) error {
	if !isString(ev.ID) || !isString(ev.Type) {
		role := decode.RoleType
		if !isString(ev.ID) {
			role = decode.RoleID
		}
		return route.InColumn(ev, role,
			route.Reject(route.Format, "its id or its type is NULL, empty or has a control character, which CloudEvents forbids"))
	}
	for _, h := range m.Headers {
		if err := checkHeader(h); err != nil {
			return err
		}
	}
	return nil
}

// checkHeader rejects a header that would be an invalid attribute.
func checkHeader(h route.Header) error {
	switch {
	case !AllowsHeader(h.Key):
		return route.Reject(route.Format, "it has a header ce_NAME with other characters than a-z and 0-9, which CloudEvents forbids")
	case isAttribute(h) && !isString(h.Value):
		return route.Reject(route.Format, "the value of a header ce_NAME is blank or has a control character, which CloudEvents forbids")
	case h.Key == "ce_dataschema":
		if u, err := url.Parse(string(h.Value)); err != nil || !u.IsAbs() {
			return route.Reject(route.Format, "its header ce_dataschema is not an absolute URI")
		}
	}
	return nil
}

// addAttributes adds the headers of binary mode, except the content type.
func (c *cloudEvents) addAttributes(m *route.Message, ev *decode.Event) (err error) {
	if c.time, err = appendTime(c.time[:0], m.Time); err != nil {
		return err
	}
	if l := ev.Layout; l != c.layout {
		c.layout, c.source = l, append(c.source[:0], Source(c.template, l.Schema, l.Table)...)
	}
	parent, _ := m.Header("traceparent")
	state, _ := m.Header("tracestate")
	m.Add("ce_specversion", specVersion)
	m.Add("ce_id", ev.ID)
	m.Add("ce_source", c.source)
	m.Add("ce_type", ev.Type)
	m.Add(HeaderTime, c.time)
	addOptional(m, "ce_subject", m.Key)
	addOptional(m, "ce_dataversion", ev.Value(roleVersion))
	if isString(parent) {
		addOptional(m, "ce_traceparent", parent)
		addOptional(m, "ce_tracestate", state)
	}
	return nil
}

// addOptional adds an attribute, unless its value is not allowed or a column has set it.
func addOptional(m *route.Message, key string, value []byte) {
	if _, set := m.Header(key); !set && isString(value) {
		m.Add(key, value)
	}
}

// structure moves the attributes and the data of a message into a JSON object.
func (c *cloudEvents) structure(m *route.Message, ev *decode.Event, data content) (err error) {
	b := c.value[:0]
	for _, h := range m.Headers {
		if isAttribute(h) {
			b = append(append(b, `,"`...), h.Key[len(attributePrefix):]...)
			b = appendString(append(b, `":`...), h.Value)
		}
	}
	b[0] = '{' // instead of the first comma
	if data.encoding != noData {
		member := `,"data":`
		if data.encoding == binary {
			member = `,"data_base64":`
		}
		b = appendString(append(b, `,"datacontenttype":`...), data.mediaType)
		if b, err = data.append(append(b, member...), m.Value); err != nil {
			return route.InColumn(ev, decode.RolePayload, err)
		}
	}
	c.value, m.Headers = append(b, '}'), slices.DeleteFunc(m.Headers, isAttribute)
	m.Add(headerContentType, structuredType)
	return setJSON(m, c.value)
}
