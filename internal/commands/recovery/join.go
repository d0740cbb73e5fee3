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
//	record: identity | original or replayed | hash of its write
//	row:    identity | rowSide              | rank | place | what it needs
//
// So the records of an event sort before its rows, and the rows sort in the order of their tables.
const (
	identityBytes = len(delivery.Digest{})
	entryBytes    = identityBytes + 1 + len(table.Rank{}) + placeBytes + 1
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

func (j join) record(id delivery.Digest, side byte, write string) error {
	if index, mask := bitOf(id); j.hasRow[index]&mask == 0 {
		return nil
	}
	sum := sha256.Sum256([]byte(write))
	var entry [entryBytes]byte
	copy(entry[:], id[:])
	entry[identityBytes] = side
	copy(entry[identityBytes+1:], sum[:]) // most of the hash fits
	return j.Add(entry[:])
}

func (j join) row(id delivery.Digest, rank table.Rank, at place, needs byte) error {
	index, mask := bitOf(id)
	j.hasRow[index] |= mask
	entry := append(make([]byte, 0, entryBytes), id[:]...)
	entry = append(entry, rowSide)
	entry = append(entry, rank[:]...)
	entry = append(entry, at[:]...)
	entry = append(entry, needs)
	return j.Add(entry)
}

// unpaired visits the rows that have no record, and need one. If several rows are alike, each needs a write of its own,
// and the oldest rows are paired first.
func (j join) unpaired(visit func(at place, needs byte) error) error {
	last := make([]byte, entryBytes)
	writes := 0 // the writes of the current identity that have a record, and are not paired with a row yet
	for entry, err := range j.Sorted() {
		if err != nil {
			return err
		}
		if !bytes.Equal(entry[:identityBytes], last[:identityBytes]) {
			writes = 0
		}
		side := entry[identityBytes]
		needs := entry[entryBytes-1]
		switch {
		case side == original:
			if !bytes.Equal(entry, last) {
				writes++
			}
		case side == replayed: // any number of replays prove only one write
			writes = max(writes, 1)
		case writes > 0:
			writes--
		case needs != nothing:
			at := place(entry[entryBytes-1-placeBytes:])
			if err := visit(at, needs); err != nil {
				return err
			}
		}
		copy(last, entry)
	}
	return nil
}
