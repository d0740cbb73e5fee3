package spill

import (
	"bytes"
	"iter"
	"slices"
	"sort"
)

// Index looks up sorted fixed-width records by their leading bytes, the key. Memory holds the last records, one more block and the first key of
// each block; the others are in a temporary file. An Index is not safe for concurrent use. After an error, only Close may be called.
type Index struct {
	width, key int
	perBlock   int // records
	dir        string
	file       *tempFile // nil until the records exceed tailBytes
	tail       []byte    // the records after those in file; it begins with a block
	added      int
	first      []byte // the first key of each block of the file, concatenated
	block      []byte // cache of the block most recently read from the file
	loaded     int    // the number of the cached block, or -1 if there is none
}

// blockRecords is the usual number of records in a block, the unit in which the index file is read.
const blockRecords = 256

// tailBytes is the size above which an Index writes its last records to its file.
const tailBytes = 5 << 19

// NewIndex returns an Index for records of width bytes. key is the length of the key at the start of each record. The index file is created in dir,
// or in the system's temporary directory if dir is empty.
func NewIndex(dir string, width, key int) *Index {
	return newIndex(dir, width, key, blockRecords)
}

func newIndex(dir string, width, key, perBlock int) *Index {
	return &Index{width: width, key: key, perBlock: perBlock, dir: dir, block: make([]byte, 0, perBlock*width), loaded: -1}
}

// Add appends a copy of record to the index. Records must be added in sorted order, and before the first call to Find.
func (x *Index) Add(record []byte) (err error) {
	if x.added%x.perBlock == 0 {
		x.first = append(x.first, record[:x.key]...)
	}
	x.added++
	if x.tail = append(x.tail, record...); x.added%x.perBlock != 0 || len(x.tail) < tailBytes {
		return nil
	}
	if x.file == nil {
		if x.file, err = createTemp(x.dir); err != nil {
			return err
		}
	}
	_, err = x.file.Write(x.tail)
	x.tail = x.tail[:0]
	return err
}

// Find yields the records that have the given key, in order. Each record is valid only until the next iteration. An error ends the sequence.
func (x *Index) Find(key []byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		blocks := len(x.first) / x.key
		// Find the first block whose first key is >= key, then step back by one: the previous block may end with matching records.
		n := max(0, sort.Search(blocks, func(n int) bool { return bytes.Compare(x.first[n*x.key:][:x.key], key) >= 0 })-1)
		for ; n < blocks && bytes.Compare(x.first[n*x.key:][:x.key], key) <= 0; n++ {
			if err := x.load(n); err != nil {
				yield(nil, err)
				return
			}
			in := len(x.block) / x.width
			i := sort.Search(in, func(i int) bool { return bytes.Compare(x.block[i*x.width:][:x.key], key) >= 0 })
			for ; i < in; i++ {
				record := x.block[i*x.width:][:x.width]
				if !bytes.HasPrefix(record, key) || !yield(record, nil) {
					return
				}
			}
		}
	}
}

// All yields all records, as Find does those of a key.
func (x *Index) All() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for n := range len(x.first) / x.key {
			if err := x.load(n); err != nil {
				yield(nil, err)
				return
			}
			for record := range slices.Chunk(x.block, x.width) {
				if !yield(record, nil) {
					return
				}
			}
		}
	}
}

// load reads block n into x.block, unless it is already there.
func (x *Index) load(n int) error {
	if n == x.loaded {
		return nil
	}
	x.loaded = n
	x.block = x.block[:min(x.perBlock, x.added-n*x.perBlock)*x.width]
	if inFile := x.added - len(x.tail)/x.width; n*x.perBlock >= inFile {
		copy(x.block, x.tail[(n*x.perBlock-inFile)*x.width:])
		return nil
	}
	_, err := x.file.ReadAt(x.block, int64(n)*int64(x.perBlock*x.width))
	return err
}

// Close removes the index's temporary file.
func (x *Index) Close() error {
	if x.file == nil {
		return nil
	}
	return x.file.Close()
}
