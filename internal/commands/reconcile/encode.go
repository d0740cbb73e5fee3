package reconcile

import (
	"bytes"
	"cmp"
	"encoding/binary"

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

	// table is the result of delivery.Namer.Table.
	table uint16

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

// Each code method lists a struct's fields in the order in which they are encoded, and therefore sorted.
// The sorter is fastest if the first eight bytes differ, so a hash comes first.

func (r *row) code(c *codec) {
	side := rowSide
	c.bytes(r.id[:])
	c.uint8(&side)
	c.uint32(&r.relation)
	c.uint64(&r.tuple)
	c.uint32(&r.topic)
	c.uint64(&r.content)
	c.uint64(&r.key)
	c.int32(&r.partition)
	c.uint8((*uint8)(&r.owns))
	c.bool(&r.changed)
	c.bytes(r.payload[:])
	r.codeHistory(c)
}

// codeHistory lists the fields that tell the age, the order and the delivery of a row.
func (r *row) codeHistory(c *codec) {
	c.uint64(&r.xid)
	c.uint64(&r.rank)
	c.bytes(r.tiebreak[:])
	c.uint16(&r.source)
	c.uint8((*uint8)(&r.state))
	c.int32((*int32)(&r.minute))
	c.bool(&r.inDoubt)
	c.bool(&r.settled)
	c.bool(&r.mayRepeat)
}

func (r *record) code(c *codec) {
	side := recordSide
	c.bytes(r.id[:])
	c.uint8(&side)
	c.int32(&r.partition)
	c.int64(&r.offset)
	c.uint32(&r.topic)
	c.uint64(&r.content)
	c.uint64(&r.key)
	r.at.code(c)
	c.bool(&r.positioned)
	c.bool(&r.replayed)
	c.bool(&r.repaired)
	c.bool(&r.fullCount)
	c.bool(&r.retried)
	c.uint16(&r.table)
}

func (p *position) code(c *codec) {
	c.uint64(&p.system)
	c.uint32(&p.timeline)
	c.uint64(&p.commit)
	c.uint64(&p.index)
}

func (s *suspect) code(c *codec) {
	c.uint64(&s.row.key)
	c.uint32(&s.row.topic)
	c.int32(&s.row.partition)
	c.bool(&s.missing)
	c.int64(&s.offset)
	c.uint32(&s.row.relation)
	c.uint64(&s.row.tuple)
	s.row.codeHistory(c)
	s.at.code(c)
	c.bool(&s.positioned)
	c.bool(&s.command)
	c.bool(&s.retried)
	c.bool(&s.repeat)
}

func (f *defect) code(c *codec) {
	c.uint32(&f.relation)
	c.uint64(&f.tuple)
	c.uint8((*uint8)(&f.kind))
	c.uint32(&f.topic)
	c.int32(&f.partition)
	c.int64(&f.offset)
	c.int32(&f.otherPartition)
	c.int64(&f.otherOffset)
	c.uint64(&f.parts)
}

// location encodes a row's tableoid and ctid as the key for looking up its mismatches. The key is unique within a
// snapshot.
func location(relation uint32, tuple uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, relation), tuple)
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
