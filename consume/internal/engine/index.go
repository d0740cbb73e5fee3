package engine

import "bytes"

// index finds the lane of a key. It is a hash table whose chains run through the lanes. A map would need a string for each key, and three
// lookups for a key that has one record.
type index[R any] struct {
	buckets []*lane[R] // a power of two, at least one
	lanes   int
}

func (x *index[R]) bucket(hash uint64) **lane[R] { return &x.buckets[hash&uint64(len(x.buckets)-1)] }

func (x *index[R]) find(key []byte, hash uint64) *lane[R] {
	l := *x.bucket(hash)
	for l != nil && (l.hash != hash || !bytes.Equal(l.key, key)) {
		l = l.chain
	}
	return l
}

func (x *index[R]) add(l *lane[R]) {
	x.lanes++
	if 2*x.lanes > len(x.buckets) {
		old := x.buckets
		x.buckets = make([]*lane[R], 2*len(old))
		for _, moved := range old {
			for moved != nil {
				next := moved.chain
				x.link(moved)
				moved = next
			}
		}
	}
	x.link(l)
}

func (x *index[R]) link(l *lane[R]) {
	first := x.bucket(l.hash)
	l.chain = *first
	*first = l
}

func (x *index[R]) remove(l *lane[R]) {
	at := x.bucket(l.hash)
	for *at != l {
		at = &(*at).chain
	}
	*at = l.chain
	x.lanes--
}
