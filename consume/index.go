package consume

import "bytes"

// index finds the lane of a key. It is a hash table whose chains run through the lanes. A map would need a string for each key, and three
// lookups for a key that has one record.
type index struct {
	buckets []*lane // a power of two, at least one
	lanes   int
}

func (x *index) bucket(hash uint64) **lane { return &x.buckets[hash&uint64(len(x.buckets)-1)] }

func (x *index) find(key []byte, hash uint64) *lane {
	l := *x.bucket(hash)
	for l != nil && (l.hash != hash || !bytes.Equal(l.key, key)) {
		l = l.chain
	}
	return l
}

func (x *index) add(l *lane) {
	if x.lanes++; 2*x.lanes > len(x.buckets) {
		old := x.buckets
		x.buckets = make([]*lane, 2*len(old))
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

func (x *index) link(l *lane) {
	first := x.bucket(l.hash)
	l.chain, *first = *first, l
}

func (x *index) remove(l *lane) {
	at := x.bucket(l.hash)
	for *at != l {
		at = &(*at).chain
	}
	*at = l.chain
	x.lanes--
}
