package tracing

import (
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is an encoded Protobuf message. Like append, each method adds one
// field, and returns the longer message.
type message []byte

// appendBytes adds a field with bytes, or with a nested message.
func (m message) appendBytes(field protowire.Number, value []byte) message {
	return append(m.appendHeader(field, len(value)), value...)
}

// appendText adds a string. Invalid UTF-8 is replaced, because a collector
// would refuse the whole request for it.
func (m message) appendText(field protowire.Number, value string) message {
	if !utf8.ValidString(value) { // this test is faster than ToValidUTF8
		value = strings.ToValidUTF8(value, "\uFFFD")
	}
	return append(m.appendHeader(field, len(value)), value...)
}

// appendHeader adds the beginning of a field whose value has size bytes. The
// caller adds the value.
func (m message) appendHeader(field protowire.Number, size int) message {
	m = protowire.AppendTag(m, field, protowire.BytesType)
	return protowire.AppendVarint(m, uint64(size))
}

func (m message) appendEnum(field protowire.Number, value uint64) message {
	m = protowire.AppendTag(m, field, protowire.VarintType)
	return protowire.AppendVarint(m, value)
}

func (m message) appendFixed32(field protowire.Number, value uint32) message {
	m = protowire.AppendTag(m, field, protowire.Fixed32Type)
	return protowire.AppendFixed32(m, value)
}

// appendTime adds a time as nanoseconds since 1970.
func (m message) appendTime(field protowire.Number, at time.Time) message {
	m = protowire.AppendTag(m, field, protowire.Fixed64Type)
	return protowire.AppendFixed64(m, uint64(at.UnixNano()))
}
