package decode

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
)

// Abridge shortens a pgoutput message that is too large for memory. Call it for each part; rest is the number of bytes still to come. After the last
// part, it returns a short message for Decode, which yields the same change or kind of error as the original. Abridge keeps each of the event's
// values up to Config.MaxRecord bytes, and drops everything else.
func (d *Decoder) Abridge(part []byte, rest int) []byte {
	if d.large == nil {
		d.large = &abridger{d: d}
		d.large.copy(1, d.large.kind)
	}
	a := d.large
	a.write(part)
	if rest > 0 {
		return nil
	}
	d.large = nil
	if a.broken || a.drop > 0 {
		return a.out[:1] // the original is malformed; return only its type byte, which Decode rejects too
	}
	d.content, d.omitted, d.dropped = a.json, a.omitted, a.dropped
	return a.out
}

// Discard must be called instead of Decode for a message that Abridge may have shortened, and that is left out.
func (d *Decoder) Discard() { d.content, d.omitted, d.dropped = nil, nil, 0 }

// KeepCompleteIDs sets whether event ids are exempt from truncation when Abridge shortens an oversized message.
func (d *Decoder) KeepCompleteIDs(yes bool) {
	d.cfg.CompleteIDs = yes
}

// abridger shortens one oversized pgoutput message as its parts arrive. It copies only the bytes that are needed to decode the event.
type abridger struct {
	d          *Decoder
	out        []byte
	keep, drop int    // bytes to copy, then bytes to drop, before next is called
	next       func() // parses the field that was just copied and sets up the next step; nil: drop the rest of the message

	index   int   // index in Table.Columns of the column being read, or -1 if it is not configured
	columns []int // indexes in Table.Columns of the row's remaining columns
	omitted []int
	json    *members // parses a logical message's content, which is not copied; nil if the message is not an event
	dropped int      // bytes that are dropped from the end of an array
	broken  bool     // the message has extra bytes after its last field
}

// copy arranges for the next n input bytes to be copied to a.out, and for next to be called afterwards.
func (a *abridger) copy(n int, next func()) { a.keep, a.next = n, next }

func (a *abridger) write(part []byte) {
	for len(part) > 0 && a.next != nil {
		n := min(cmp.Or(a.keep, a.drop), len(part))
		switch {
		case a.keep > 0:
			a.out = append(a.out, part[:n]...)
			a.keep -= n
		case a.drop > 0:
			if a.json != nil {
				a.json.write(part[:n])
			}
			a.drop -= n
		default:
			a.next()
		}
		part = part[n:]
	}
}

// leftOver marks the message as malformed because it has extra bytes after its last field.
func (a *abridger) leftOver() { a.broken, a.next = true, nil }

func (a *abridger) kind() {
	switch a.out[0] {
	case 'I':
		a.copy(4, a.relation)
	case 'M':
		a.copy(messagePrefix, a.prefix)
	case 'R', 'Y': // Relation and Type messages are copied whole, because the catalog bounds their size
		a.copy(math.MaxInt, a.kind)
	default: // for other messages, Decode needs only the type byte, or they are malformed at this size
		a.next = nil
	}
}

func (a *abridger) relation() {
	rel := a.d.relations[binary.BigEndian.Uint32(a.out[1:])]
	a.next = nil
	if rel != nil && rel.source >= 0 && !a.d.lacksColumn(rel) {
		a.columns, a.omitted = rel.columns, make([]int, len(rel.layout.Columns))
		a.copy(3, a.column) // the tuple type (1 byte) and the number of columns (2 bytes)
	}
}

func (a *abridger) column() {
	if len(a.columns) == 0 {
		a.leftOver()
		return
	}
	a.index, a.columns = a.columns[0], a.columns[1:]
	a.copy(1, a.value)
}

// value checks the byte that gives a column value's kind. Only a text value ('t') is followed by a length and data.
func (a *abridger) value() {
	a.next = a.column
	if a.out[len(a.out)-1] == 't' {
		a.copy(4, a.text)
	}
}

// text decides how much of a column's value to copy.
func (a *abridger) text() {
	field := a.out[len(a.out)-4:]
	size := int(binary.BigEndian.Uint32(field)) // read as unsigned, a negative length exceeds any message, which then counts as truncated
	a.copy(size, a.column)
	limit := 2*a.d.cfg.MaxRecord + len(`\x`) // a bytea has two hex digits for each byte
	switch {
	case a.index < 0:
		binary.BigEndian.PutUint32(field, 0) // checkFormerPayload must still see that it is not NULL
		a.keep, a.drop = 0, size
	case size > limit && !(a.index == RoleID && a.d.cfg.CompleteIDs):
		binary.BigEndian.PutUint32(field, uint32(limit))
		a.keep, a.drop, a.omitted[a.index] = limit, size-limit, size-limit
	}
	a.out = slices.Grow(a.out, min(a.keep, limit))
}

// messagePrefix is the offset of a logical message's prefix, after type byte, flags and LSN.
const messagePrefix = 10

// prefix handles one byte of a logical message's prefix. It keeps at most MaxPrefix+1 bytes, which is enough to detect a mismatch.
func (a *abridger) prefix() {
	last := len(a.out) - 1
	if a.out[last] == 0 {
		a.copy(4, a.content)
		return
	}
	a.out = a.out[:min(last, messagePrefix+MaxPrefix)+1]
	a.keep = 1
}

// content copies as much of a logical message's content as shows whether it is an array.
func (a *abridger) content() {
	start := len(a.out)
	size := int(binary.BigEndian.Uint32(a.out[start-4:])) // read as unsigned, a negative length makes the message count as truncated
	a.copy(min(size, arrayHeader), func() { a.restOfContent(start, size) })
}

// restOfContent copies an array of events unless it is too large, and parses JSON as it arrives. start is the offset of the content in a.out.
func (a *abridger) restOfContent(start, size int) {
	head, cfg := a.out[start:], &a.d.cfg
	ours := a.d.prefixed(a.out[messagePrefix : start-5])
	if a.out[1] != 1 { // not transactional
		ours = nil
	}
	switch events, isArray := readArray(head, size); {
	case isArray && ours != nil && size <= events.limit(cfg.MaxRecord):
		a.out = slices.Grow(a.out, size-len(head))
		a.copy(size-len(head), a.leftOver)
		return
	case isArray:
		a.dropped = size - len(head)
	case ours != nil:
		a.json = newMembers(ours.layout.Columns, cfg.MaxRecord, cfg.CompleteIDs)
		a.json.write(head)
	case cfg.Unread != nil:
		a.copy(min(size, foreignHead)-len(head), func() { a.dropContent(start, size) })
		return
	}
	a.dropContent(start, size)
}

// foreignHead is how many bytes of a large message with another prefix are kept, to tell whether it looks like an event.
const foreignHead = 4 << 10

// dropContent ends a logical message's content with what has been copied.
func (a *abridger) dropContent(start, size int) {
	kept := len(a.out) - start
	a.copy(0, a.leftOver)
	a.drop = size - kept
	binary.BigEndian.PutUint32(a.out[start-4:], uint32(kept))
}
