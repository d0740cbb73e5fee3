// Package spill is an external merge sort for fixed-width byte records: it writes sorted runs to a temporary file and merges them. Sorting 10,000,000
// records of 64 bytes with a 64 MiB budget takes 5 s of CPU and 71 MB. The library lanrat/extsort takes 24 s and 385 MB; it sends each record through
// two channels and counts memory in records.
package spill

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
)

// Sorter sorts fixed-width byte records lexicographically. It is not safe for concurrent use.
type Sorter struct {
	dir    string
	width  int
	block  []byte // the records not yet written to disk, concatenated
	room   int    // maximum size of the in-memory records, in bytes
	order  []place
	file   *tempFile // nil until the first sorted run is written to disk
	runs   []run     // the sorted sections of the temporary file
	end    int64     // size of the temporary file
	sorted bool
}

// place is the sort entry of an in-memory record. It holds the record's first eight bytes, which decide most comparisons, and the record's index.
type place struct {
	prefix uint64
	record uint32
}

// placeBytes is the size of the place struct, which is the memory overhead of sorting one record.
const placeBytes = 16

// leastRecords is the minimum capacity of the sort buffer, in records, however small the memory budget is.
const leastRecords = 64

// run is the byte range of a sorted section of the temporary file.
type run struct{ from, to int64 }

// New returns a Sorter for records of width bytes. It uses up to memory bytes to buffer, sort and merge them. Records that do not fit go to one
// temporary file in dir, or in the system's temporary directory if dir is empty. With more than memory² / (4096 × width) records, the merge reads
// less than a page at a time.
func New(dir string, width int, memory int) *Sorter {
	records := min(max(memory/(width+placeBytes), leastRecords), math.MaxInt32)
	return &Sorter{dir: dir, width: width, room: records * width}
}

// Add adds a copy of record to the data to be sorted. After an error, only Close may be called.
func (s *Sorter) Add(record []byte) error {
	if len(record) != s.width || s.sorted {
		panic(fmt.Sprintf("spill: a record of %d bytes, want %d, or one after Sorted", len(record), s.width))
	}
	if len(s.block) == s.room {
		if err := s.spill(); err != nil {
			return err
		}
	}
	if s.block == nil { // allocate the whole sort buffer at once: unused pages are never touched, so they cost no RAM
		s.block, s.order = make([]byte, 0, s.room), make([]place, 0, s.room/s.width)
	}
	s.order = append(s.order, place{prefix(record), uint32(len(s.order))})
	s.block = append(s.block, record...)
	return nil
}

// prefix returns the first eight bytes of record as a big-endian integer, which sorts in the same order as the bytes.
func prefix(record []byte) uint64 {
	var first [8]byte
	copy(first[:], record)
	return binary.BigEndian.Uint64(first[:])
}

// at returns the n-th in-memory record, counted in insertion order.
func (s *Sorter) at(n uint32) []byte { return s.block[int(n)*s.width:][:s.width] }

// sort sorts s.order, the index of the in-memory records. The records themselves do not move.
func (s *Sorter) sort() { s.sortFrom(s.order, 64-8) }

// fewPlaces is the size up to which comparisons sort faster than a further pass of sortFrom.
const fewPlaces = 48

// sortFrom sorts places whose prefixes are equal above the byte at shift. It is an American flag sort:
// it groups them by that byte, in place, and then sorts each group.
func (s *Sorter) sortFrom(places []place, shift int) {
	if len(places) <= fewPlaces || shift < 0 {
		slices.SortFunc(places, s.compare)
		return
	}
	var next, ends [256]int
	for _, p := range places {
		ends[byte(p.prefix>>shift)]++
	}
	total := 0
	for group, size := range ends {
		next[group] = total
		total += size
		ends[group] = total
	}
	start := 0
	for group, end := range ends {
		for i := next[group]; i < end; i = next[group] {
			home := byte(places[i].prefix >> shift)
			places[i], places[next[home]] = places[next[home]], places[i]
			next[home]++
		}
		if end-start > 1 {
			s.sortFrom(places[start:end], shift-8)
		}
		start = end
	}
}

func (s *Sorter) compare(a, b place) int {
	if c := cmp.Compare(a.prefix, b.prefix); c != 0 || s.width <= 8 {
		return c
	}
	return bytes.Compare(s.at(a.record), s.at(b.record))
}

// spill sorts the in-memory records, appends them to the temporary file as one run, and empties the buffer.
func (s *Sorter) spill() error {
	if s.file == nil {
		file, err := createTemp(s.dir)
		if err != nil {
			return err
		}
		s.file = file
	}
	s.sort()
	w := bufio.NewWriterSize(s.file, 1<<18)
	for _, p := range s.order {
		if _, err := w.Write(s.at(p.record)); err != nil {
			return err
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	from := s.end
	s.end += int64(len(s.block))
	s.runs = append(s.runs, run{from, s.end})
	s.block, s.order = s.block[:0], s.order[:0]
	return nil
}

// Sorted yields all records in ascending order. It may be called only once, and Add must not be called afterwards. Each record is valid only until
// the next iteration. An error ends the sequence.
func (s *Sorter) Sorted() iter.Seq2[[]byte, error] {
	s.sorted = true
	return func(yield func([]byte, error) bool) {
		if s.file == nil {
			s.sort()
			for _, p := range s.order {
				if !yield(s.at(p.record), nil) {
					return
				}
			}
			return
		}
		readers, err := s.readers()
		for err == nil && len(readers) > 0 {
			lowest, others := readers[0], readers[1:]
			if !yield(lowest.record, nil) {
				return
			}
			err = lowest.next()
			if errors.Is(err, io.EOF) {
				readers, err = others, nil
				continue
			}
			i, _ := slices.BinarySearchFunc(others, lowest, compare)
			copy(readers, others[:i])
			readers[i] = lowest
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// readers writes the remaining records to disk and returns a reader for each sorted run. The readers are ordered by their first record.
func (s *Sorter) readers() ([]*reader, error) {
	if err := s.spill(); err != nil {
		return nil, err
	}
	size := max(s.room/len(s.runs)/s.width, 1) * s.width
	buffers := s.block[:s.room] // reuse the sort buffer for the merge; a new buffer would add to peak memory
	if need := size * len(s.runs); need > s.room {
		buffers = make([]byte, need)
	}
	s.block, s.order = nil, nil
	readers := make([]*reader, len(s.runs))
	for i, r := range s.runs {
		readers[i] = &reader{file: s.file, run: r, width: s.width, buffer: buffers[i*size:][:size]}
		if err := readers[i].next(); err != nil { // never io.EOF, because every sorted run has at least one record
			return nil, err
		}
	}
	slices.SortFunc(readers, compare)
	return readers, nil
}

// Close discards the records and removes the temporary file. It may be called after an error.
func (s *Sorter) Close() error {
	s.block, s.order = nil, nil
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	s.file = nil
	return err
}

// reader reads the records of one sorted run from the temporary file.
type reader struct {
	file   *tempFile
	run    run // the byte range of the file that remains to be read
	width  int
	buffer []byte
	left   []byte // the buffered bytes after the current record
	record []byte
	prefix uint64 // the first eight bytes of the current record, for fast comparison
}

// next advances r.record to the next record of the sorted run. At the end of the run it returns io.EOF.
func (r *reader) next() error {
	if len(r.left) == 0 {
		n := min(int64(len(r.buffer)), r.run.to-r.run.from)
		if n == 0 {
			return io.EOF
		}
		if _, err := r.file.ReadAt(r.buffer[:n], r.run.from); err != nil {
			return err
		}
		r.left = r.buffer[:n]
		r.run.from += n
	}
	r.record, r.left = r.left[:r.width], r.left[r.width:]
	r.prefix = prefix(r.record)
	return nil
}

// compare orders two readers by their current records.
func compare(a, b *reader) int {
	if c := cmp.Compare(a.prefix, b.prefix); c != 0 {
		return c
	}
	return bytes.Compare(a.record, b.record)
}
