package tracing

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file writes the body of an OTLP request. Its messages nest like this:
//
//	ExportTraceServiceRequest
//	  ResourceSpans
//	    Resource                the attributes of this process
//	    ScopeSpans
//	      InstrumentationScope  walferry and its version
//	      Span, Span, ...       one or two for each event
//
// The official types in go.opentelemetry.io/proto/slim/otlp allocate for each
// attribute of each span. With them, a backlog of 300,000 events with a tenth
// of them traced took 1.29 times the CPU time (1.03 to 1.37 in seven pairs).
// So the bytes are appended to buffers that are used again.

// The numbers of the fields, from opentelemetry-proto. Each name is that of a
// message, followed by that of its field.
const (
	requestResourceSpans = 1

	resourceSpansResource   = 1
	resourceSpansScopeSpans = 2
	resourceAttributes      = 1

	scopeSpansScope = 1
	scopeSpansSpans = 2
	scopeName       = 1
	scopeVersion    = 2

	spanTraceID    = 1
	spanSpanID     = 2
	spanTraceState = 3
	spanParentID   = 4
	spanName       = 5
	spanKind       = 6
	spanStartTime  = 7
	spanEndTime    = 8
	spanAttributes = 9
	spanStatus     = 15
	spanFlags      = 16
	statusCode     = 3

	keyValueKey    = 1
	keyValueValue  = 2
	anyValueString = 1
)

// The values of spanKind, statusCode and spanFlags.
const (
	kindInternal = 1
	kindProducer = 4

	codeError = 2

	flagSampled        = 0x001
	flagKnowsIfRemote  = 0x100
	flagParentIsRemote = 0x200
)

// encode returns the ExportTraceServiceRequest for a batch.
func (e *exporter) encode(batch []*Span) []byte {
	scopeSpans := e.encodeScopeSpans(batch)

	// scopeSpans is large, and is the last field of the two messages around it.
	// So only their beginnings are built, and it is copied once.
	var resourceSpans message
	resourceSpans = resourceSpans.appendBytes(resourceSpansResource, e.encodeResource())
	resourceSpans = resourceSpans.appendHeader(resourceSpansScopeSpans, len(scopeSpans))
	var request message
	request = request.appendHeader(requestResourceSpans, len(resourceSpans)+len(scopeSpans))
	return slices.Concat(request, resourceSpans, scopeSpans)
}

func (e *exporter) encodeResource() (resource message) {
	attributes := e.settings.resource
	for _, key := range slices.Sorted(maps.Keys(attributes)) {
		resource = resource.appendKeyValue(resourceAttributes, key, attributes[key])
	}
	return resource
}

// encodeScopeSpans returns a message that is valid until the next call.
func (e *exporter) encodeScopeSpans(batch []*Span) message {
	var scope message
	scope = scope.appendText(scopeName, "github.com/walferry/walferry")
	scope = scope.appendText(scopeVersion, e.settings.version)
	m := e.scope[:0].appendBytes(scopeSpansScope, scope)

	var span message
	for _, s := range batch {
		// Without the time of its commit, the wait of an event is not known.
		if !s.Committed.IsZero() {
			span = s.appendWait(span[:0], e.settings.command)
			m = m.appendBytes(scopeSpansSpans, span)
		}
		span = s.appendSend(span[:0], e.settings.command)
		m = m.appendBytes(scopeSpansSpans, span)
	}
	e.scope = m
	return m
}

// appendWait adds the fields of the span from an event's commit until walferry
// begins to send it.
func (s *Span) appendWait(m message, command string) message {
	start := s.Committed
	if start.After(s.began) { // Postgres' clock is ahead of ours
		start = s.began
	}
	m = s.appendCommon(m, s.waitID, command)
	m = m.appendText(spanName, "wait in outbox")
	m = m.appendEnum(spanKind, kindInternal)
	m = m.appendTime(spanStartTime, start)
	return m.appendTime(spanEndTime, s.began)
}

// appendSend adds the fields of the span that ends with the broker's answer.
func (s *Span) appendSend(m message, command string) message {
	// Sub uses the monotonic clock, so the duration is right even if the wall
	// clock was set meanwhile.
	end := s.began.Add(s.ended.Sub(s.began))
	m = s.appendCommon(m, s.sendID, command)
	m = m.appendText(spanName, strings.TrimSpace("send "+s.Topic))
	m = m.appendEnum(spanKind, kindProducer)
	m = m.appendTime(spanStartTime, s.began)
	m = m.appendTime(spanEndTime, end)
	m = m.appendAttribute("messaging.system", s.System)
	m = m.appendAttribute("messaging.operation.name", "send")
	m = m.appendAttribute("messaging.operation.type", "send")
	m = m.appendAttribute("messaging.destination.name", s.Topic)
	if s.failure != "" {
		var status message
		status = status.appendEnum(statusCode, codeError)
		m = m.appendAttribute("error.type", s.failure)
		m = m.appendBytes(spanStatus, status)
	}
	return m
}

// appendCommon adds the fields that both spans of an event have. Their parent
// is the span of the service that has written the event.
func (s *Span) appendCommon(m message, id uint64, command string) message {
	var spanID [8]byte
	binary.BigEndian.PutUint64(spanID[:], id)
	m = m.appendBytes(spanTraceID, s.parent.trace[:])
	m = m.appendBytes(spanSpanID, spanID[:])
	m = m.appendText(spanTraceState, s.state)
	m = m.appendBytes(spanParentID, s.parent.span[:])
	m = m.appendFixed32(spanFlags, flagSampled|flagKnowsIfRemote|flagParentIsRemote)
	if s.Position.InWAL() {
		m = m.appendAttribute("walferry.position", s.Position.String())
	}
	m = m.appendAttribute("messaging.message.id", string(s.ID))
	m = m.appendAttribute("walferry.database", s.Database)
	m = m.appendAttribute("walferry.table", s.Source)
	return m.appendAttribute("walferry.command", command)
}

// appendAttribute adds an attribute to a span, unless value is empty.
func (m message) appendAttribute(key, value string) message {
	return m.appendKeyValue(spanAttributes, key, value)
}

// appendKeyValue adds a KeyValue with a string, unless value is empty.
func (m message) appendKeyValue(field protowire.Number, key, value string) message {
	if value == "" {
		return m
	}
	// These buffers stay on the stack, and are enough for the usual attribute.
	var valueBuffer, pairBuffer [128]byte
	anyValue := message(valueBuffer[:0]).appendText(anyValueString, value)
	pair := message(pairBuffer[:0]).appendText(keyValueKey, key)
	pair = pair.appendBytes(keyValueValue, anyValue)
	return m.appendBytes(field, pair)
}
