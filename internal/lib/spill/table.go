package spill

import (
	"bytes"
	"hash/maphash"
	"iter"
	"slices"
)

// tableMemory is how much memory a Table uses before it moves to disk.
const tableMemory = 2 << 20

// A Table on disk spends the same memory on making lookups in any order cheap.
const (
	// firstKeysMemory is for the first keys of the blocks. The more blocks, the less a lookup reads.
	firstKeysMemory = tableMemory / 2
	// leastBlockRecords keeps lookups in the order of the keys from reading each record singly.
	leastBlockRecords = 16
	// filterWords limits the size of the filter, which has 16 bits for each record until then.
	filterWords = tableMemory / 2 / 8
)

// Table is a map from a key to several values, which may be larger than memory.
// A record is a key followed by a value, and all records have the same size.
//
// A Table is used in two phases. First Add takes the records, in any order. The
// first lookup then sorts them, and no record may be added after it. A small
// table is searched in memory, and a large one in a temporary file. There a
// lookup reads a small block, and most lookups of a missing key read nothing.
//
// It is not safe for concurrent use.
type Table struct {
	keyBytes int
	// sorter collects the records. If they fit into memory, they stay there.
	sorter *Sorter
	// onDisk has the sorted records of a large table, from the first lookup on.
	onDisk *Index
	// filter knows the keys of onDisk.
	filter filter
	// records counts the calls of Add.
	records int
	// lastAdded is the buffer in which Add joins the parts of a record.
	lastAdded []byte
}

// NewTable returns a Table for records of recordBytes, whose first keyBytes are
// the key.
func NewTable(recordBytes, keyBytes int) *Table {
	const systemTempDir = ""
	return &Table{keyBytes: keyBytes, sorter: New(systemTempDir, recordBytes, tableMemory)}
}

// Add adds the record that consists of these parts. It panics after a lookup.
func (t *Table) Add(parts ...[]byte) error {
	t.lastAdded = t.lastAdded[:0]
	for _, part := range parts {
		t.lastAdded = append(t.lastAdded, part...)
	}
	t.records++
	return t.sorter.Add(t.lastAdded)
}

// Empty reports whether no record was added.
func (t *Table) Empty() bool { return t.records == 0 }

// Find yields the whole records that have the key, in ascending order. Each is
// valid only until the next iteration. An error ends the sequence.
func (t *Table) Find(key []byte) iter.Seq2[[]byte, error] {
	if err := t.sortOnce(); err != nil {
		return func(yield func([]byte, error) bool) { yield(nil, err) }
	}
	if t.onDisk == nil {
		return t.findInMemory(key)
	}
	if !t.filter.mayHave(key) {
		return func(func([]byte, error) bool) {}
	}
	return t.onDisk.Find(key)
}

func (t *Table) findInMemory(key []byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		sorted := t.sorter.order
		first, _ := slices.BinarySearchFunc(sorted, key, func(p place, key []byte) int {
			record := t.sorter.at(p.record)
			return bytes.Compare(record[:t.keyBytes], key)
		})
		for _, p := range sorted[first:] {
			record := t.sorter.at(p.record)
			if !bytes.HasPrefix(record, key) {
				return
			}
			if !yield(record, nil) {
				return
			}
		}
	}
}

// First returns the lowest value of a key, or nil if no record has that key.
// The result is valid until the next lookup.
func (t *Table) First(key []byte) ([]byte, error) {
	for record, err := range t.Find(key) {
		if err != nil {
			return nil, err
		}
		return record[t.keyBytes:], nil
	}
	return nil, nil
}

// sortOnce ends the phase in which records are added.
func (t *Table) sortOnce() error {
	if t.sorter.sorted {
		return nil
	}
	t.sorter.sorted = true
	if t.sorter.file != nil {
		return t.moveToDisk()
	}
	t.sorter.sort()
	return nil
}

// moveToDisk merges the sorter's runs into an Index, and frees the sorter.
func (t *Table) moveToDisk() error {
	perBlock := max(leastBlockRecords, t.records/(firstKeysMemory/t.keyBytes)+1)
	t.onDisk = newIndex(t.sorter.dir, t.sorter.width, t.keyBytes, perBlock)
	t.filter = filter{seed: maphash.MakeSeed(), words: make([]uint64, min(t.records/4+1, filterWords))}
	for record, err := range t.sorter.Sorted() {
		if err != nil {
			return err
		}
		t.filter.add(record[:t.keyBytes])
		if err := t.onDisk.Add(record); err != nil {
			return err
		}
	}
	return t.sorter.Close()
}

// Close discards the records. The temporary files are unlinked already, so a
// failure to close them has no consequence.
func (t *Table) Close() {
	_ = t.sorter.Close()
	if t.onDisk != nil {
		_ = t.onDisk.Close()
	}
}

// filter is a Bloom filter in which the three bits of a key are in one word.
type filter struct {
	seed  maphash.Seed
	words []uint64
}

func (f filter) locate(key []byte) (word *uint64, bits uint64) {
	sum := maphash.Bytes(f.seed, key)
	bits = 1<<(sum&63) | 1<<(sum>>6&63) | 1<<(sum>>12&63)
	return &f.words[(sum>>18)%uint64(len(f.words))], bits
}

func (f filter) add(key []byte) {
	word, bits := f.locate(key)
	*word |= bits
}

// mayHave is false only for a key that was not added.
func (f filter) mayHave(key []byte) bool {
	word, bits := f.locate(key)
	return *word&bits == bits
}
