package tracing

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is a Protobuf message. The numbers of fields are those of opentelemetry-proto: trace/v1, resource/v1 and
// common/v1.
type message []byte

func (m message) bytes(field protowire.Number, value []byte) message {
	return append(m.open(field, len(value)), value...)
}

func (m message) text(field protowire.Number, value string) message {
	if !utf8.ValidString(value) { // which is faster
		value = strings.ToValidUTF8(value, "\uFFFD")
	}
	return append(m.open(field, len(value)), value...)
}

// open appends the start of a field whose value has so many bytes.
func (m message) open(field protowire.Number, size int) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.BytesType), uint64(size))
}

func (m message) enum(field protowire.Number, value uint64) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), value)
}

func (m message) time(field protowire.Number, at time.Time) message {
	return protowire.AppendFixed64(protowire.AppendTag(m, field, protowire.Fixed64Type), uint64(at.UnixNano()))
}

// attribute appends a KeyValue, unless value is empty.
func (m message) attribute(field protowire.Number, key, value string) message {
	if value == "" {
		return m
	}
	var pair, anyValue [128]byte
	return m.bytes(field, message(pair[:0]).text(1, key).bytes(2, message(anyValue[:0]).text(1, value)))
}

// The fields of a Span.
const (
	spanTrace     = 1
	spanID        = 2
	spanState     = 3
	spanParent    = 4
	spanName      = 5
	spanKind      = 6
	spanStart     = 7
	spanEnd       = 8
	spanAttribute = 9
	spanStatus    = 15
	spanFlags     = 16
)

const (
	kindInternal            = 1
	kindProducer            = 4
	statusError             = 2
	sampledWithRemoteParent = 0x301
)

// encode returns an ExportTraceServiceRequest. It allocates little else, because garbage is what traces cost most.
func (e *exporter) encode(batch []*Span) []byte {
	var resource, span message
	s := e.settings
	for _, key := range slices.Sorted(maps.Keys(s.resource)) {
		resource = resource.attribute(1, key, s.resource[key])
	}
	scope := e.scope[:0].bytes(1, message(nil).text(1, "github.com/walferry/walferry").text(2, s.version))
	for _, b := range batch {
		if !b.Committed.IsZero() {
			span = b.appendWait(span[:0], s.command)
			scope = scope.bytes(2, span)
		}
		span = b.appendSend(span[:0], s.command)
		scope = scope.bytes(2, span)
	}
	e.scope = scope
	head := message(nil).bytes(1, resource).open(2, len(scope))
	return slices.Concat(message(nil).open(1, len(head)+len(scope)), head, scope)
}

func (s *Span) appendWait(m message, command string) message {
	from := s.Committed
	if from.After(s.began) { // Postgres' clock is ahead of ours
		from = s.began
	}
	return s.appendShared(m, s.waitID, command).text(spanName, "wait in outbox").enum(spanKind, kindInternal).time(spanStart, from).time(spanEnd, s.began)
}

func (s *Span) appendSend(m message, command string) message {
	m = s.appendShared(m, s.sendID, command).text(spanName, strings.TrimSpace("send "+s.Topic)).enum(spanKind, kindProducer).
		time(spanStart, s.began).time(spanEnd, s.began.Add(s.ended.Sub(s.began))). // by the monotonic clock
		attribute(spanAttribute, "messaging.system", s.System).
		attribute(spanAttribute, "messaging.operation.name", "send").
		attribute(spanAttribute, "messaging.operation.type", "send").
		attribute(spanAttribute, "messaging.destination.name", s.Topic)
	if s.failure != "" {
		m = m.attribute(spanAttribute, "error.type", s.failure).bytes(spanStatus, message(nil).enum(3, statusError))
	}
	return m
}

func (s *Span) appendShared(m message, id uint64, command string) message {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], id)
	m = m.bytes(spanTrace, s.parent.trace[:]).bytes(spanID, b[:]).text(spanState, s.state).bytes(spanParent, s.parent.span[:])
	m = protowire.AppendFixed32(protowire.AppendTag(m, spanFlags, protowire.Fixed32Type), sampledWithRemoteParent)
	if s.Position.InWAL() {
		m = m.attribute(spanAttribute, "walferry.position", s.Position.String())
	}
	return m.attribute(spanAttribute, "messaging.message.id", string(s.ID)).
		attribute(spanAttribute, "walferry.database", s.Database).
		attribute(spanAttribute, "walferry.table", s.Source).
		attribute(spanAttribute, "walferry.command", command)
}
