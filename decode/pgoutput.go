package decode

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// MalformedError reports a message that violates the pgoutput protocol. The session must end, because no later message can be trusted.
type MalformedError struct {
	Message byte // the type byte; 0: the message is empty
	Size    int  // length of the message in bytes
	Reason  string
}

func (e *MalformedError) Error() string {
	return fmt.Sprintf("malformed pgoutput message %q of %d bytes: %s", e.Message, e.Size, e.Reason)
}

// reader reads the fields of one pgoutput message. A read past the end sets r.short and returns zeros, so parsers need to check only once, with
// r.end. If such a zero makes a field invalid, r.malformed reports the truncation as the cause.
type reader struct {
	b     []byte
	off   int
	short bool
}

// next returns the next n bytes, without a copy.
func (r *reader) next(n int) []byte {
	if n < 0 || n > len(r.b)-r.off {
		r.short = true
		r.off = len(r.b)
		return nil
	}
	s := r.b[r.off : r.off+n : r.off+n]
	r.off += n
	return s
}

// fixed returns the next n bytes, or n zeros if the message is too short; n is at most 8.
func (r *reader) fixed(n int) []byte {
	if s := r.next(n); s != nil {
		return s
	}
	return zeros[:n]
}

var zeros [8]byte

func (r *reader) uint8() byte    { return r.fixed(1)[0] }
func (r *reader) uint16() uint16 { return binary.BigEndian.Uint16(r.fixed(2)) }
func (r *reader) uint32() uint32 { return binary.BigEndian.Uint32(r.fixed(4)) }
func (r *reader) uint64() uint64 { return binary.BigEndian.Uint64(r.fixed(8)) }

// cstring returns the bytes up to the next NUL, and skips the NUL.
func (r *reader) cstring() []byte {
	s := r.next(bytes.IndexByte(r.b[r.off:], 0))
	if !r.short {
		r.off++
	}
	return s
}

// end returns an error unless the message was read exactly to its last byte.
func (r *reader) end() error {
	if r.short || r.off != len(r.b) {
		return r.malformed(fmt.Sprintf("%d bytes are left over", len(r.b)-r.off))
	}
	return nil
}

func (r *reader) malformed(reason string) error {
	if r.short {
		reason = "it ends too early"
	}
	kind := reader{b: r.b}
	return &MalformedError{Message: kind.uint8(), Size: len(r.b), Reason: reason}
}
