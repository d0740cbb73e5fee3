package debezium

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
)

// Catalog describes the columns of a table, in the order of Layout.Columns.
type Catalog func(context.Context, *decode.Layout) ([]Column, error)

// HeaderRunID names the header whose value is new at each start, in Debezium and in walferry.
const HeaderRunID = contextHeader + "runId"

const (
	contextHeader = "__debezium.context."
	payloadField  = "payload" // the first field of an envelope
	maxTables     = 10_000    // how many are cached
)

var emptyArray = regexp.MustCompile(`^\[\s*\]`)

// table holds the columns of the latest Layout of a table. Postgres describes a table again after each ALTER and ANALYZE.
type table struct {
	layout  *decode.Layout
	columns []*column
}

type step struct {
	*Options
	catalog Catalog
	tables  map[[2]string]table // by schema and name
	context []route.Header
	w       writer

	// These describe the current event.
	ev      *decode.Event
	columns []*column // nil for a logical message
	scratch scratch
	err     error
}

// newRunID returns a UUIDv7.
func newRunID() string {
	var b [10]byte
	_, _ = rand.Read(b[:]) // crypto/rand.Read never fails
	b[0], b[2] = b[0]&0x0f|0x70, b[2]&0x3f|0x80
	now := time.Now().UnixMilli()
	return fmt.Sprintf("%08x-%04x-%x-%x-%x", now>>16, now&0xffff, b[:2], b[2:4], b[4:])
}

func (s *step) apply(ctx context.Context, m *route.Message, ev *decode.Event) (err error) {
	s.ev, s.columns, s.err, s.w.b, m.Headers = ev, nil, nil, s.w.b[:0], m.Headers[:0]
	s.scratch.reset()
	if ev.Layout.Table != "" {
		if s.columns, err = s.describe(ctx, ev.Layout); err != nil {
			return err
		}
		m.Headers = append(m.Headers, s.context...) // Debezium does not give them to logical messages
	}
	m.Key = s.convert(s.key, decode.RoleAggregateID)
	m.Add(event.HeaderID, s.convert(s.header, decode.RoleID))
	for _, p := range s.headers {
		if i, ok := s.find(p); ok {
			if b := s.convert(s.header, i); b != nil || !s.server { // Debezium Server drops a header without a value
				m.Add(p.alias, b)
			}
		}
	}
	m.Value = s.payload()
	if m.Claimed {
		s.rescue(m)
	}
	return s.err
}

// rescue makes headers of what the envelope would say about an event, because the reference of a claim check replaces it.
func (s *step) rescue(m *route.Message) {
	fields := s.envelope
	if len(fields) > 0 && s.version != "" {
		fields = append([]placement{{s.version, "version"}}, fields...)
	}
	for _, p := range fields {
		_, taken := m.Header(p.alias)
		if i, ok := s.find(p); ok && !taken && s.ev.Value(i) != nil {
			m.Add(p.alias, s.convert(s.header, i))
		}
	}
}

func (s *step) describe(ctx context.Context, l *decode.Layout) (columns []*column, err error) {
	name := [2]string{l.Schema, l.Table}
	if t := s.tables[name]; t.layout == l {
		return t.columns, nil
	}
	described, known := Assume(l)
	if !known || slices.Contains([]string{s.key, s.value, s.header}, JSONSchema) {
		if described, err = s.catalog(ctx, l); err != nil {
			return nil, err
		}
	}
	for _, c := range described {
		columns = append(columns, s.column(c))
	}
	if len(s.tables) >= maxTables {
		clear(s.tables)
	}
	s.tables[name] = table{l, columns}
	return columns, nil
}

// find returns the index of an additional column, and whether the event has that column.
func (s *step) find(p placement) (int, bool) {
	i := s.ev.Layout.Columns.Index(p.column)
	dropped := s.columns == nil && !s.messageNulls && s.ev.Value(i) == nil
	return i, s.ev.Layout.Types[i].OID != 0 && !dropped
}

func (s *step) convert(preset string, i int) []byte {
	of, v := s.read(i)
	return s.w.convert(preset, of, &v, s.ev.Layout.Columns[i].Name)
}

// read returns the schema and the value of column i. If it cannot, it sets s.err.
func (s *step) read(i int) (of *schema, v value) {
	b := s.ev.Value(i)
	if s.columns == nil {
		return s.member(b, s.ev.Layout.Types[i].OID)
	}
	of = &s.columns[i].schema
	if b != nil {
		var ok bool
		if v, ok = s.columns[i].read(string(b)); !ok {
			v, s.err = value{}, route.InColumn(s.ev, i,
				route.Reject(route.Format, "%s has a value that does not fit Debezium's type %s", s.ev.Layout.Columns[i].Name, of.kind))
		}
	}
	if v.kind == null && of.required { // the row is older than NOT NULL; consumers could not read a null with that schema
		of = new(*of)
		of.required = false
	}
	return of, v
}

// member is like read, for a member of a logical message.
func (s *step) member(b []byte, oid uint32) (*schema, value) {
	k := text
	asText := string(b)
	switch {
	case b == nil, oid == decode.JSONOID && asText == "null":
		k = null
	case oid == decode.ByteaOID:
		k = blob
	case oid == decode.JSONOID:
		if of, v := expand(&s.scratch, b, asText, s.messageNulls); of != nil {
			return of, v
		}
	}
	return &schema{kind: k}, value{kind: k, text: asText}
}

// payload returns the value of the record.
func (s *step) payload() []byte {
	of, v := s.read(decode.RolePayload)
	if s.tombstones && (v.kind == null || v.kind == text && !strings.ContainsFunc(v.text, func(r rune) bool { return r > ' ' })) {
		return nil
	}
	isObject := v.kind == text && strings.HasPrefix(v.text, "{")
	if s.Expand && isObject && v.text == string(s.ev.Payload) { // a JSON string in a message differs
		if inferred, expanded := expand(&s.scratch, s.ev.Payload, v.text, s.payloadNulls); inferred != nil {
			of, v = inferred, expanded
		}
	}
	if len(s.envelope) > 0 {
		of, v = s.wrap(of, v)
	} else if s.Expand && v.kind == text && emptyArray.MatchString(v.text) {
		of = nil // Debezium keeps the text, but finds no schema for it
	}
	return s.w.convert(s.value, of, &v, s.ev.Layout.Columns[decode.RolePayload].Name)
}

// wrap returns the envelope of a payload.
func (s *step) wrap(of *schema, payload value) (*schema, value) {
	l, name := s.ev.Layout, string(s.ev.AggregateType)
	if l.Table != "" {
		name = s.prefix + "." + l.Schema + "." + l.Table + "." + name + ".Value"
	}
	envelope, v := &schema{kind: object, required: true, more: `,"name":` + quoted(name)}, value{kind: object}
	if s.version != "" {
		if _, version := s.read(l.Columns.Index(s.version)); version.kind == integer {
			envelope.more += `,"version":` + version.text
		}
	}
	add := func(name string, of *schema, member value) {
		envelope.add(name, of)
		member.name = name
		v.items = append(v.items, member)
	}
	add(payloadField, of, payload)
	for _, p := range s.envelope {
		if i, ok := s.find(p); ok {
			of, member := s.read(i)
			add(p.alias, of, member)
		}
	}
	return envelope, v
}
