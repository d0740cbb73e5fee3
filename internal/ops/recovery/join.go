package recovery

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/table"
)

// An entry is a row or a record: its identity, its side, and a detail. So the records of an event sort before its rows, and the rows by their order.
const (
	identityBytes = len(delivery.Digest{})
	placeBytes    = 4 + 8 // the size of a row's tableoid and ctid
	entryBytes    = identityBytes + 1 + 8 + placeBytes + 1
	// sorterMemory is the memory budget, in bytes, of the external sort.
	sorterMemory = 4 << 20
)

const (
	original = iota // a record; its detail is the same for redeliveries of one write
	replayed        // a record that repeats some write
	rowSide
)

// What a row without a record needs.
const (
	nothing = iota
	sending
	sendingCompacted
)

// join pairs rows with records in bounded memory.
type join struct{ *spill.Sorter }

func (j join) record(id delivery.Digest, side byte, write string) error {
	sum := sha256.Sum256([]byte(write))
	return j.Add(append(append(id[:], side), sum[:entryBytes-identityBytes-1]...))
}

func (j join) row(id delivery.Digest, ordinal uint64, place []byte, needs byte) error {
	return j.Add(append(append(binary.BigEndian.AppendUint64(append(id[:], rowSide), ordinal), place...), needs))
}

// placeOf names a row within a snapshot. Its number would not do: rows are sorted by cmin, which a concurrent DELETE overwrites.
func placeOf(row *table.Row) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, row.TableOID), row.Tuple)
}

// unpaired visits the rows that have no record, and need one. If several rows are alike, each needs a write of its own, and the oldest come first.
func (j join) unpaired(visit func(place []byte, needs byte) error) error {
	last, writes := make([]byte, entryBytes), 0
	for entry, err := range j.Sorted() {
		if err != nil {
			return err
		}
		if !bytes.Equal(entry[:identityBytes], last[:identityBytes]) {
			writes = 0
		}
		switch side, needs := entry[identityBytes], entry[entryBytes-1]; {
		case side == original && !bytes.Equal(entry, last), side == replayed && writes == 0:
			writes++
		case side != rowSide:
		case writes > 0:
			writes--
		case needs != nothing:
			if err := visit(entry[entryBytes-1-placeBytes:][:placeBytes], needs); err != nil {
				return err
			}
		}
		copy(last, entry)
	}
	return nil
}
