package consume

import (
	"bytes"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// backup has the bytes of a record as they were before a handler got it. Its memory is used again, so a handler that succeeds costs no allocation.
type backup struct {
	headers []kgo.RecordHeader
	bytes   []byte // of all fields
}

// save copies r, which has size bytes. It writes few pointers, because each costs time while the garbage collector runs.
func (b *backup) save(r *kgo.Record, size int) {
	if len(b.bytes) <= size {
		b.bytes = make([]byte, size+size/4+1)
	}
	b.headers = b.headers[:0]
	b.headers = append(b.headers, r.Headers...)
	n := copy(b.bytes, clip(&r.Key))
	n += copy(b.bytes[n:], clip(&r.Value))
	for i := range clip(&r.Headers) {
		n += copy(b.bytes[n:], clip(&r.Headers[i].Value))
	}
}

// clip keeps an append to a field from overwriting the next record of the fetch.
func clip[T any](field *[]T) []T {
	if cap(*field) > len(*field) {
		*field = slices.Clip(*field)
	}
	return *field
}

// restore returns the saved record, given a shallow copy from the same time. It is valid until the next save.
func (b *backup) restore(r kgo.Record) *kgo.Record {
	rest := b.bytes
	next := func(field *[]byte) {
		n := len(*field)
		if *field != nil {
			*field, rest = rest[:n], rest[n:]
		}
	}
	next(&r.Key)
	next(&r.Value)
	for i := range b.headers {
		next(&b.headers[i].Value)
	}
	r.Headers = b.headers
	return &r
}

// clone returns a record that shares no bytes with r.
func clone(r *kgo.Record) *kgo.Record {
	c := *r
	c.Key, c.Value, c.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return &c
}

func size(r *kgo.Record) int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}
