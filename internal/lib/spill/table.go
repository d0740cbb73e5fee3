package spill

import (
	"bytes"
	"iter"
	"slices"
)

// Table takes fixed-width records in any order, and then finds them by their leading bytes, the key. It creates temporary files only if the
// records exceed tableMemory. It is not safe for concurrent use.
type Table struct {
	key    int
	sorter *Sorter
	index  *Index // nil before the first Find, and if all records fit in memory
	record []byte
}

const tableMemory = 2 << 20

// NewTable returns a Table for records of width bytes, whose first key bytes are the key.
func NewTable(width, key int) *Table { return &Table{key: key, sorter: New("", width, tableMemory)} }

// Add adds the record that consists of these parts. It must not be called after Find.
func (t *Table) Add(parts ...[]byte) error {
	t.record = t.record[:0]
	for _, part := range parts {
		t.record = append(t.record, part...)
	}
	return t.sorter.Add(t.record)
}

// Empty reports whether no record was added.
func (t *Table) Empty() bool { return t.record == nil }

// Find yields the records that have the key, in ascending order. Each is valid only until the next iteration. An error ends the sequence.
func (t *Table) Find(key []byte) iter.Seq2[[]byte, error] {
	if err := t.seal(); err != nil {
		return func(yield func([]byte, error) bool) { yield(nil, err) }
	}
	if t.index != nil {
		return t.index.Find(key)
	}
	return func(yield func([]byte, error) bool) {
		s := t.sorter
		i, _ := slices.BinarySearchFunc(s.order, key, func(p place, key []byte) int { return bytes.Compare(s.at(p.record)[:t.key], key) })
		for _, p := range s.order[i:] {
			if record := s.at(p.record); !bytes.HasPrefix(record, key) || !yield(record, nil) {
				return
			}
		}
	}
}

// First returns what follows the key in its lowest record, or nil if no record has it. The result is valid until the next lookup.
func (t *Table) First(key []byte) ([]byte, error) {
	for record, err := range t.Find(key) {
		if err != nil {
			return nil, err
		}
		return record[t.key:], nil
	}
	return nil, nil
}

// seal sorts the records, once.
func (t *Table) seal() error {
	s := t.sorter
	if s.sorted {
		return nil
	}
	if s.sorted = true; s.file == nil {
		s.sort()
		return nil
	}
	t.index = NewIndex("", s.width, t.key)
	for record, err := range s.Sorted() {
		if err == nil {
			err = t.index.Add(record)
		}
		if err != nil {
			return err
		}
	}
	return s.Close()
}

// Close discards the records. The files are unlinked already, so a failure to close them has no consequence.
func (t *Table) Close() {
	if _ = t.sorter.Close(); t.index != nil {
		_ = t.index.Close()
	}
}
