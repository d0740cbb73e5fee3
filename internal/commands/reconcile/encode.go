package reconcile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/maphash"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/table"
)

// identity is a hash of an event's topic and id. Two events have the same one with a probability of 2^-128.
type identity [16]byte

// row is the fixed-size summary of an outbox row that is compared with records.
type row struct {
	id identity

	// source is the index of the row's table in comparison.sources, and topic that of its topic in comparison.topics.
	source uint16
	topic  uint32

	// partition is the partition that the row would go to now, or anyPartition if that is not known.
	partition int32

	// relation and tuple are the tableoid and the packed ctid, which identify the row within the snapshot.
	relation uint32
	tuple    uint64

	// content, key and parts are the hashes that the row's record should have: see contentHasher. In an encoded entry,
	// parts follows the other fields.
	content uint64
	key     uint64
	parts   parts

	// xid is the ID, with its epoch, of the transaction that wrote the row.
	xid uint64

	// rank is the row's expected place in the order: the beginning of its table.Rank if there is an order column, or
	// its commit time in microseconds. It is 0 if neither is known. tiebreak is the rest of that table.Rank.
	rank     uint64
	tiebreak [tiebreakWidth]byte

	// state, inDoubt and settled are the row's delivery.RepairDecision. state says what has become of the event if no record is
	// found. A row in doubt is then published, even if its record may have expired.
	state   delivery.State
	inDoubt bool
	settled bool

	// mayRepeat says that consumers may have the event even if its topic certainly lacks it.
	mayRepeat bool

	// owns says whether a record with the row's id and other content is the row's own.
	owns ownership

	// minute is the row's age for doubtUnless, or noDoubt. It matters only in a repair with the audit on.
	minute audit.Minute

	// changed says that the row was delivered, and that the audit has found updated rows in its period.
	changed bool

	// payload is the valuePart of a record whose value is the row's bare payload. It is set if changed is true.
	payload [partBytes]byte
}

// record is the fixed-size summary of a record that is compared with outbox rows.
type record struct {
	id identity

	// topic is an index in comparison.topics. With partition and offset, it says where the record is.
	topic     uint32
	partition int32
	offset    int64

	// content, key and parts are compared with the same fields of a row.
	content uint64
	key     uint64
	parts   parts

	// at is the WAL position from the record's header. It is valid only if positioned is true.
	at         position
	positioned bool

	// replayed says that `walferry replay` or `walferry dlq retry` has published the record. retried says the latter.
	replayed bool
	retried  bool

	// repaired says that a command has published the record from a table, so it is not in commit order and has no
	// position.
	repaired bool

	// fullCount says that the record was published with the topic's current partition count. With fewer partitions, its
	// key would map to another partition.
	fullCount bool
}

// byCommand reports whether a command has published the record, and not the bridge.
func (r *record) byCommand() bool { return r.replayed || r.repaired }

// position is an event's place in the WAL: an event.Position in a fixed-size form, for sorting on disk.
type position struct {
	system   uint64 // hash of the system identifier
	timeline uint32
	commit   uint64
	index    uint64
}

// suspect is an event that needs a second check: an outbox row without a record, or an event's first record, which may
// be out of order.
type suspect struct {
	// row is the event's row. If there is a record, row has the partition and the key of that record.
	row row

	// missing says that no record was found. The remaining fields are then zero.
	missing bool

	// offset, at, positioned and retried come from the record, and command is its byCommand.
	offset           int64
	at               position
	positioned       bool
	command, retried bool

	// repeat says that a command has sent the event before the bridge did.
	repeat bool
}

// defect is a mismatch between the broker and one outbox row. relation and tuple are the row's tableoid and ctid.
type defect struct {
	relation  uint32
	tuple     uint64
	kind      Kind
	topic     uint32
	partition int32
	offset    int64 // the offset of the record; -1 if the record is missing
	// The location of a related record: the original of a duplicate, or the later event that precedes an out-of-order
	// record.
	otherPartition int32
	otherOffset    int64
	parts          partSet // in which the record differs
}

// The sizes, in bytes, of the fixed-width encodings that are sorted on disk.
const (
	entryWidth   = 16 + 1 + 4 + 8 + 4 + 8 + 8 + positionWidth + 8 + tiebreakWidth
	suspectWidth = 4 + 4 + 8 + 1 + 8 + locationWidth + 8 + 8 + 2 + positionWidth + 5 + 4 + 3 + tiebreakWidth
	defectWidth  = locationWidth + 1 + 4 + 4 + 8 + 4 + 8 + 8

	locationWidth = 4 + 8 // the size of a row's tableoid and ctid
	positionWidth = 8 + 4 + 8 + 8
	tiebreakWidth = len(table.Rank{}) - 8
)

// These tags follow the event's hash in an encoded entry, so that an event's outbox rows sort before its records.
const (
	rowSide = uint8(iota)
	recordSide
)

// Each fields method lists a struct's fields in the order in which they are encoded, and therefore sorted.

func (r *row) fields() []any {
	return []any{
		r.id[:], rowSide, &r.relation, &r.tuple, &r.topic, &r.content, &r.key, &r.xid, &r.partition, &r.rank, &r.source, (*uint8)(&r.state), (*uint8)(&r.owns),
		(*int32)(&r.minute), &r.inDoubt, &r.settled, &r.mayRepeat, &r.changed, r.payload[:], r.tiebreak[:],
	}
}

func (r *record) fields() []any {
	return []any{
		r.id[:], recordSide, &r.partition, &r.offset, &r.topic, &r.content, &r.key, &r.at.system, &r.at.timeline, &r.at.commit, &r.at.index,
		&r.positioned, &r.replayed, &r.repaired, &r.fullCount, &r.retried,
	}
}

func (s *suspect) fields() []any {
	return []any{
		&s.row.topic, &s.row.partition, &s.row.key, &s.missing, &s.offset, &s.row.relation, &s.row.tuple, &s.row.xid, &s.row.rank, &s.row.source,
		&s.at.system, &s.at.timeline, &s.at.commit, &s.at.index, &s.positioned, (*uint8)(&s.row.state), &s.command, &s.retried, &s.repeat,
		(*int32)(&s.row.minute), &s.row.inDoubt, &s.row.settled, &s.row.mayRepeat, s.row.tiebreak[:],
	}
}

func (f *defect) fields() []any {
	return []any{&f.relation, &f.tuple, (*uint8)(&f.kind), &f.topic, &f.partition, &f.offset, &f.otherPartition, &f.otherOffset, &f.parts}
}

// pack encodes fields into b and pads the result with zeros to width. It uses big-endian order, so that sorting the
// bytes sorts by the fields.
func pack(b []byte, width int, fields []any) []byte {
	b = b[:0]
	for _, f := range fields {
		switch f := f.(type) {
		case []byte:
			b = append(b, f...)
		case *bool:
			b = append(b, 0)
			if *f {
				b[len(b)-1] = 1
			}
		case uint8:
			b = append(b, f)
		case *uint8:
			b = append(b, *f)
		case *uint16:
			b = binary.BigEndian.AppendUint16(b, *f)
		case *uint32:
			b = binary.BigEndian.AppendUint32(b, *f)
		case *int32:
			b = binary.BigEndian.AppendUint32(b, uint32(*f))
		case *uint64:
			b = binary.BigEndian.AppendUint64(b, *f)
		case *int64:
			b = binary.BigEndian.AppendUint64(b, uint64(*f))
		}
	}
	return append(b, make([]byte, width-len(b))...)
}

// unpack decodes b, which pack has encoded, into fields.
func unpack(b []byte, fields []any) {
	for _, f := range fields {
		switch f := f.(type) {
		case []byte:
			b = b[copy(f, b):]
		case *bool:
			*f = b[0] != 0
			b = b[1:]
		case uint8:
			b = b[1:]
		case *uint8:
			*f = b[0]
			b = b[1:]
		case *uint16:
			*f = binary.BigEndian.Uint16(b)
			b = b[2:]
		case *uint32:
			*f = binary.BigEndian.Uint32(b)
			b = b[4:]
		case *int32:
			*f = int32(binary.BigEndian.Uint32(b))
			b = b[4:]
		case *uint64:
			*f = binary.BigEndian.Uint64(b)
			b = b[8:]
		case *int64:
			*f = int64(binary.BigEndian.Uint64(b))
			b = b[8:]
		}
	}
}

// location encodes a row's tableoid and ctid as the key for looking up its mismatches. The key is unique within a
// snapshot.
func location(relation uint32, tuple uint64) []byte {
	return pack(nil, locationWidth, []any{&relation, &tuple})
}

// hasher hashes with random seeds, so that nobody can prepare ids that collide.
type hasher [2]maphash.Seed

func newHasher() *hasher { return &hasher{maphash.MakeSeed(), maphash.MakeSeed()} }

// identity returns the 128-bit hash of an event's topic and id.
func (h *hasher) identity(topic string, id []byte) (v identity) {
	for i, seed := range h {
		binary.BigEndian.PutUint64(v[8*i:], hash(seed, []byte(topic), id))
	}
	return v
}

func (h *hasher) bytes(parts ...[]byte) uint64 { return hash(h[0], parts...) }

// hash hashes parts with their lengths. A nil part differs from an empty one.
func hash(seed maphash.Seed, parts ...[]byte) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	for _, part := range parts {
		length := len(part)
		if part == nil {
			length = -1
		}
		maphash.WriteComparable(&h, length)
		_, _ = h.Write(part) // it never fails
	}
	return h.Sum64()
}

// precedes reports whether the ranks prove that r is before other. Without slack, ties are broken as table.Rank says.
func (r *row) precedes(other *row, slack uint64) bool {
	if r.rank != other.rank || slack > 0 {
		return r.rank < other.rank && other.rank-r.rank > slack
	}
	return cmp.Or(
		bytes.Compare(r.tiebreak[:], other.tiebreak[:]),
		cmp.Compare(r.relation, other.relation),
		cmp.Compare(r.tuple, other.tuple),
	) < 0
}

func (p *position) compare(q *position) int {
	return cmp.Or(cmp.Compare(p.timeline, q.timeline), cmp.Compare(p.commit, q.commit), cmp.Compare(p.index, q.index))
}
