package audit

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
)

// version is that of all stored forms. Totals are binary, because those of MaxTables tables must fit into one record.
const version = 1

var errMalformed = errors.New("the totals of the audit are malformed")

// ParseTotals is the inverse of Totals.Bytes.
func ParseTotals(stored []byte) (*Totals, error) {
	r := &reader{rest: stored}
	known := r.take(1)[0] == version
	s := r.totals()
	if !known || r.failed || len(r.rest) > 0 {
		return nil, errMalformed
	}
	return s, nil
}

// RowBytes is the length of the stored form of a Row.
const RowBytes = 16

// ParseRows reads rows that Row.AppendTo has written.
func ParseRows(stored []byte) (rows []Row, err error) {
	for r := (&reader{rest: stored}); len(r.rest) > 0; {
		row := Row{Minute: Minute(r.uint32()), ID: r.uint32(), Content: r.uint64()}
		if r.failed || row.Minute < undated || row.Minute > lastMinute {
			return nil, errMalformed
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func encodeTables(tables map[Key]*Totals) (b []byte) {
	for _, key := range slices.Sorted(maps.Keys(tables)) {
		b = tables[key].appendTo(binary.BigEndian.AppendUint64(b, uint64(key)))
	}
	return b
}

func parseTables(stored []byte) (map[Key]*Totals, error) {
	tables := map[Key]*Totals{}
	for r := (&reader{rest: stored}); len(r.rest) > 0; {
		key := Key(r.uint64())
		tables[key] = r.totals()
		if r.failed {
			return nil, errMalformed
		}
	}
	return tables, nil
}

func appendHashes(b []byte, hashes ...uint32) []byte {
	for _, h := range hashes {
		b = binary.BigEndian.AppendUint32(b, h)
	}
	return b
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// reader reads a stored form. After it has failed, it returns zeros.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) totals() *Totals {
	s := &Totals{id: r.uint32(), method: r.uint32(), basis: Basis{identity: r.uint32(), content: r.uint32()}}
	s.oid = uint32(r.number())
	s.edition = uint32(r.number())
	s.uncounted = Span{From: Minute(r.number()), To: Minute(r.number())}
	s.periods = r.periods()
	return s
}

func (r *reader) periods() (ps periods) {
	end := undated
	for n := r.number(); n > 0 && !r.failed; n-- {
		gap := r.number()
		length := r.number()
		room := int64(lastMinute + 1 - end)
		ascends := gap >= 0 && length >= 1
		fits := gap <= room && length <= room-gap
		if !ascends || !fits {
			r.fail()
		}
		p := period{Span: Span{From: end + Minute(gap), To: end + Minute(gap+length)}}
		p.rows = r.number()
		p.notes = notes{
			flags:     flags(r.number()),
			unsent:    r.number(),
			suspected: Minute(r.number()),
			gone:      uint32(r.number()),
		}
		p.ids = r.uint32()
		p.content = r.uint64()
		ps = append(ps, p)
		end = p.To
	}
	return ps
}

func (r *reader) fail() {
	r.rest = nil
	r.failed = true
}

func (r *reader) take(n int) (b []byte) {
	if len(r.rest) < n {
		r.fail()
		return make([]byte, n)
	}
	b = r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) uint32() uint32 { return binary.BigEndian.Uint32(r.take(4)) }

func (r *reader) uint64() uint64 { return binary.BigEndian.Uint64(r.take(8)) }

func (r *reader) number() int64 {
	value, n := binary.Varint(r.rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return value
}
