package tracing

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
)

// A traceparent is version-trace-span-flags, in hex. These are the places of its parts.
const (
	traceAt    = 3
	spanAt     = 36
	flagsAt    = 53
	parentSize = 55
)

// parent is the span of the writer.
type parent struct {
	trace [16]byte
	span  [8]byte
}

// nextParent returns the first bytes of text that have the hyphens of a traceparent, and the text in which to look for
// more. It returns nil if there are none.
func nextParent(text []byte) (found, rest []byte) {
	for len(text) >= parentSize {
		i := bytes.IndexByte(text[traceAt-1:], '-')
		if i < 0 || len(text)-i < parentSize {
			break
		}
		if text = text[i:]; text[spanAt-1] == '-' && text[flagsAt-1] == '-' {
			return text[:parentSize], text[1:]
		}
		text = text[1:]
	}
	return nil, nil
}

// parseParent reads a result of nextParent. ok is false if W3C Trace Context calls it invalid.
func parseParent(text []byte) (p parent, ok bool) {
	var version, flags [1]byte
	if !unhex(version[:], text) || !unhex(flags[:], text[flagsAt:]) {
		return p, false
	}
	if !unhex(p.trace[:], text[traceAt:]) || !unhex(p.span[:], text[spanAt:]) {
		return p, false
	}
	hasIDs := p.trace != [16]byte{} && p.span != [8]byte{}
	isLowercase := !bytes.ContainsAny(text, "ABCDEF")
	return p, version[0] != 0xff && hasIDs && isLowercase
}

// unhex fills b from the first digits of text.
func unhex(b, text []byte) bool {
	_, err := hex.Decode(b, text[:2*len(b)])
	return err == nil
}

// sampler decides by a traceparent alone, so every instance and every attempt decides the same.
type sampler struct {
	follow bool   // the writer's flag decides
	below  string // else the last 16 digits of the trace ID must sort before it
}

// share returns the sampler that takes this share of all traces. They are those that TraceIDRatioBased takes in
// OpenTelemetry for Go.
func share(ratio float64) sampler {
	if ratio >= 1 {
		return sampler{below: "g"} // after every digit
	}
	return sampler{below: fmt.Sprintf("%016x", uint64(ratio*(1<<63))<<1)}
}

// takes decides on a result of nextParent, without decoding it.
func (s *sampler) takes(text []byte) bool {
	if s.follow {
		return strings.IndexByte("13579bdf", text[flagsAt+1]) >= 0
	}
	return string(text[traceAt+16:spanAt-1]) < s.below
}
