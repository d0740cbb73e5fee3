package recovery

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
)

// An entry of the join is a row or a record:
//
//	record: identity | original or replayed | hash of its write            | table
//	row:    identity | rowSide              | rank | place | what it needs | table
//
// So the records of an event sort before its rows, and the rows sort in the order of their tables.
const (
	identityBytes = len(delivery.Digest{})
	needsAt       = identityBytes + 1 + len(table.Rank{}) + placeBytes
	tableAt       = needsAt + 1 // a result of delivery.Namer.Table
	entryBytes    = tableAt + 2
	// sorterMemory is the memory budget, in bytes, of the external sort.
	sorterMemory = 4 << 20
)

// The sides of an entry, in the order in which they sort.
const (
	original = iota // a record; redeliveries of one write have equal entries
	replayed        // a record that repeats a write, but does not tell which
	rowSide
)

// What a row without a record needs.
const (
	nothing = iota
	sending
	sendingCompacted
)

// join pairs rows with records in bounded memory. Add all rows before the first record.
type join struct {
	*spill.Sorter
	// hasRow has a bit for the first three bytes of each row's identity. A record without that bit matches no row, so
	// it is not sorted.
	hasRow []byte
}

func newJoin(sorter *spill.Sorter) join {
	return join{Sorter: sorter, hasRow: make([]byte, 1<<24/8)}
}

func bitOf(id delivery.Digest) (index uint32, mask byte) {
	bit := binary.BigEndian.Uint32(id[:]) >> 8
	return bit / 8, 1 << (bit % 8)
}

func (j join) record(id delivery.Digest, from uint16, side byte, write string) error {
	if index, mask := bitOf(id); j.hasRow[index]&mask == 0 {
		return nil
	}
	sum := sha256.Sum256([]byte(write))
	var entry [entryBytes]byte
	copy(entry[:], id[:])
	entry[identityBytes] = side
	copy(entry[identityBytes+1:], sum[:]) // most of the hash fits
	binary.BigEndian.PutUint16(entry[tableAt:], from)
	return j.Add(entry[:])
}

func (j join) row(id delivery.Digest, source int, rank table.Rank, at place, needs byte) error {
	index, mask := bitOf(id)
	j.hasRow[index] |= mask
	entry := append(make([]byte, 0, entryBytes), id[:]...)
	entry = append(entry, rowSide)
	entry = append(entry, rank[:]...)
	entry = append(entry, at[:]...)
	entry = append(entry, needs)
	entry = binary.BigEndian.AppendUint16(entry, delivery.TableOfSource(source))
	return j.Add(entry)
}

// writes counts the writes of one identity that have a record, and are not paired with a row yet. Its keys are tables.
type writes struct {
	originals map[uint16]int
	replays   map[uint16]bool // any number of replays prove only one write
}

// pair gives a row of a table one of the writes, and reports whether there was one. A replay comes last,
// because its original may be among the records that name no table.
func (w writes) pair(from uint16) bool {
	isReplayed := w.replays[from] || w.replays[delivery.AnyTable]
	delete(w.replays, from)
	delete(w.replays, delivery.AnyTable)

	for _, t := range [...]uint16{from, delivery.AnyTable} {
		if w.originals[t] > 0 {
			w.originals[t]--
			return true
		}
	}
	return isReplayed
}

// unpaired visits the rows that have no record, and need one. If several rows are alike, each needs a write of its own,
// and the oldest rows are paired first. A record that names its table counts only for a row of that table.
func (j join) unpaired(visit func(at place, needs byte) error) error {
	last := make([]byte, entryBytes)
	left := writes{originals: map[uint16]int{}, replays: map[uint16]bool{}}
	for entry, err := range j.Sorted() {
		if err != nil {
			return err
		}
		if !bytes.Equal(entry[:identityBytes], last[:identityBytes]) {
			clear(left.originals)
			clear(left.replays)
		}

		side, needs := entry[identityBytes], entry[needsAt]
		from := binary.BigEndian.Uint16(entry[tableAt:])
		switch {
		case side == original:
			if !bytes.Equal(entry[:tableAt], last[:tableAt]) {
				left.originals[from]++
			}
		case side == replayed:
			left.replays[from] = true
		case !left.pair(from) && needs != nothing:
			if err := visit(place(entry[needsAt-placeBytes:]), needs); err != nil {
				return err
			}
		}
		copy(last, entry)
	}
	return nil
}
