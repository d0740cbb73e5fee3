package spill

import (
	"encoding/binary"
	"errors"
	"iter"
)

// Values sorts values of any length by keys of a fixed width. Values with equal keys keep their order. It is not safe for concurrent use.
type Values struct {
	keys    *Sorter   // each key is followed by the offset and the length of its value
	room    int       // how many bytes of values may stay in memory
	file    *tempFile // nil until the values exceed room
	written int64     // the size of file
	tail    []byte    // the values after those in file
	entry   []byte
}

// locationBytes is the size of a value's offset and length.
const locationBytes = 16

// NewValues returns a sorter for keys of width bytes. It keeps about memory bytes in memory, and the rest in temporary files in dir.
func NewValues(dir string, width, memory int) *Values {
	return &Values{keys: New(dir, width+locationBytes, memory/2), room: memory / 2}
}

// Add adds a copy of value. After an error, only Close may be called.
func (v *Values) Add(key, value []byte) (err error) {
	v.entry = binary.BigEndian.AppendUint64(append(v.entry[:0], key...), uint64(v.written)+uint64(len(v.tail)))
	v.entry = binary.BigEndian.AppendUint64(v.entry, uint64(len(value)))
	v.tail = append(v.tail, value...)
	if err := v.keys.Add(v.entry); err != nil || len(v.tail) <= v.room {
		return err
	}
	if v.file == nil {
		if v.file, err = createTemp(v.keys.dir); err != nil {
			return err
		}
	}
	_, err = v.file.Write(v.tail)
	v.written, v.tail = v.written+int64(len(v.tail)), v.tail[:0]
	return err
}

// Sorted yields the values in the order of their keys. The caller may keep them. It may be called only once. An error ends the sequence.
func (v *Values) Sorted() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for entry, err := range v.keys.Sorted() {
			var value []byte
			if err == nil {
				value, err = v.at(entry[len(entry)-locationBytes:])
			}
			if !yield(value, err) || err != nil {
				return
			}
		}
	}
}

func (v *Values) at(location []byte) ([]byte, error) {
	offset, value := int64(binary.BigEndian.Uint64(location)), make([]byte, binary.BigEndian.Uint64(location[8:]))
	if offset >= v.written {
		copy(value, v.tail[offset-v.written:])
		return value, nil
	}
	_, err := v.file.ReadAt(value, offset)
	return value, err
}

// Close removes the temporary files.
func (v *Values) Close() error {
	err := v.keys.Close()
	if v.file != nil {
		err = errors.Join(err, v.file.Close())
	}
	return err
}
