package decode

import (
	"encoding/binary"
	"fmt"
	"slices"
	"unicode/utf8"
)

// array is the content of a logical message in the compact form: a text[] or bytea[] as array_send returns it (arrayfuncs.c). An array with
// one dimension is one event, an array with two has an event in each row. A row has the members id, aggregatetype, aggregateid, type and payload, and then
// pairs of a member's name and its value. See docs/adr/0012.
type array struct {
	reader             // of the content; it stands at the next row
	size        int    // of the complete content, in bytes
	element     uint32 // TextOID or ByteaOID
	rows, width int    // rows that are not read yet; elements in a row
	row         []byte // the elements of the row that was read last; nil if the last change was no such row
	of          *prefixed
}

const (
	// arrayHeader is the size of the header of an array with two dimensions.
	arrayHeader = 28
	// MaxBatch is the size in bytes of the largest logical message with several events, which is held in memory in one piece. It is no
	// option: with a lower limit, a session could not finish a message that the one before it has published in part.
	MaxBatch = 4 << 20
)

// readArray reads the header of a content that has size bytes. ok is false if the content is no array of events.
func readArray(content []byte, size int) (a array, ok bool) {
	if len(content) == 0 || content[0] != 0 {
		return a, false
	}
	a = array{reader: reader{b: content}, size: size, rows: 1}
	dimensions := a.uint32()
	a.uint32() // whether any element is NULL
	a.element = a.uint32()
	if dimensions == 2 {
		a.rows = int(int32(a.uint32()))
		a.uint32() // lower bound
	}
	a.width = int(int32(a.uint32()))
	a.uint32() // lower bound
	return a, !a.short && (dimensions == 1 || dimensions == 2) && (a.element == TextOID || a.element == ByteaOID) &&
		a.rows > 0 && a.width > 0 && a.rows <= size/4/a.width // an element has at least its length of 4 bytes
}

// limit returns how large the content may be. A single event may always be as large as a record.
func (a *array) limit(maxRecord int) int {
	if a.rows > 1 {
		return MaxBatch
	}
	return MaxBatch + maxRecord
}

// value reads the next element, nil for NULL.
func (a *array) value() []byte {
	if n := int(int32(a.uint32())); n != -1 {
		return a.next(n)
	}
	return nil
}

// complete reports whether the content has exactly the elements that its header announces.
func (a array) complete() bool {
	for range a.rows * a.width {
		a.value()
	}
	return !a.short && a.off == len(a.b)
}

// beginArray decodes the first event of a. If of is nil, the message has no events.
func (d *Decoder) beginArray(of *prefixed, a array) error {
	var reason string
	limit := a.limit(d.cfg.MaxRecord)
	if d.saved { // it is in memory already
		limit = a.size
	}
	switch {
	case of == nil:
		d.txn.Next.Index += uint64(a.rows) // positions must not depend on which prefixes are configured
		return nil
	case a.size > limit:
		reason = fmt.Sprintf("the array has %d bytes, and may have %d", a.size, limit)
	case a.width < StandardRoles || (a.width-StandardRoles)%2 != 0:
		reason = fmt.Sprintf("the array has %d elements for an event, not id, aggregatetype, aggregateid, type, payload, and pairs of name and value", a.width)
	case !a.complete():
		reason = "the array does not have the length that its header states"
	default:
		d.array = a
		d.array.of = of
		return d.arrayRow()
	}
	d.startEvent(of.source, of.layout)
	err := d.contract("", reason)
	err.TooLarge = a.size > limit
	d.txn.Next.Index += uint64(a.rows)
	return err
}

// More reports whether the message of the last Decode has another event. If so, call Decode with the same message again.
func (d *Decoder) More() bool { return d.array.rows > 0 }

// arrayRow decodes the next event of d.array.
func (d *Decoder) arrayRow() (err error) {
	a, l := &d.array, d.array.of.layout
	d.startEvent(a.of.source, l)
	clear(l.Types)
	for _, field := range l.fields[StandardRoles:] {
		*field = nil
	}
	start, valid := a.off, true
	for n := 0; n < a.width; n++ {
		i, oid := 0, uint32(TextOID)
		if n >= StandardRoles {
			i = l.Columns.Index(string(a.value()))
			n++
		} else {
			i = a.of.standard[n]
		}
		value := a.value()
		if i < 0 {
			continue
		}
		if i == RolePayload {
			oid = a.element
		}
		*l.fields[i], l.Types[i] = value, Type{oid, -1}
		valid = valid && (oid == ByteaOID || utf8.Valid(value))
	}
	err = d.finishEvent(Message, nil)
	if !valid {
		err = d.contract("", "the content is not valid UTF-8: array_send writes text in the client_encoding of its session")
	}
	for _, i := range [...]int{RoleAggregateID, RolePayload} {
		if l.Types[i].OID == 0 && l.Columns[i].Name != "" { // it is configured as another member, and must not pass for NULL
			err = d.contract(l.Columns[i].Name, "is missing")
		}
	}
	a.row = a.b[start:a.off]
	a.rows--
	d.txn.Next.Index++
	return err
}

// Single returns wal, the message of the last Decode, with no other event than the one that was decoded. It returns nil if that event
// is not from an array.
func (d *Decoder) Single(wal []byte) []byte {
	a := &d.array
	if a.row == nil {
		return nil
	}
	single := slices.Clone(wal[:len(wal)-a.size-4])
	const header = arrayHeader - 8 // with one dimension
	for _, field := range []uint32{uint32(header + len(a.row)), 1, binary.BigEndian.Uint32(a.b[4:]), a.element, uint32(a.width), 1} {
		single = binary.BigEndian.AppendUint32(single, field)
	}
	return append(single, a.row...)
}
