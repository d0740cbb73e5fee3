package debezium

import (
	"hash/maphash"
	"math/bits"
	"slices"
)

// scratch is the memory for the expanded JSON of one event. A step uses it again for the next event.
type scratch struct {
	values  arena[value]
	schemas arena[schema]
	fields  arena[field]

	open      []value // the items of the arrays and objects that the parser has not closed
	unescaped []byte
	names     nameSet
}

func (s *scratch) reset() {
	s.values.reset()
	s.schemas.reset()
	s.fields.reset()
	if isHuge := max(cap(s.open), cap(s.names.hashes)/4, cap(s.unescaped)/64) > maxArena; isHuge {
		*s = scratch{}
	}
}

// close removes the open items from an index on.
func (s *scratch) close(from int) {
	clear(s.open[from:])
	s.open = s.open[:from]
}

// maxArena is how many elements an arena hands out between two resets. Further ones are allocated, so that a huge payload leaves little behind.
const maxArena = 1024

// arena hands out slices that are valid until its next reset.
type arena[T any] []T

// take returns n zero elements, without spare capacity.
func (a *arena[T]) take(n int) []T {
	start, end := len(*a), len(*a)+n
	if end > maxArena {
		return make([]T, n)
	}
	*a = slices.Grow(*a, n)[:end] // if this moves the arena, earlier slices keep the old array
	return (*a)[start:end:end]
}

func (a *arena[T]) reset() {
	clear(*a)
	*a = (*a)[:0]
}

// nameSet is a hash table that needs no allocation for the next object, unlike a map.
type nameSet struct {
	seed   maphash.Seed
	hashes []uint64 // 0 is a free place
}

// allDiffer reports whether the members have different names. Rarely, it says no although they have.
func (s *nameSet) allDiffer(members []value) bool {
	if len(members) <= few {
		for i := range members {
			for j := range i {
				if members[i].name == members[j].name {
					return false
				}
			}
		}
		return true
	}
	if s.hashes == nil {
		s.seed = maphash.MakeSeed()
	}
	size := uint64(2) << bits.Len(uint(len(members)))
	s.hashes = append(s.hashes[:0], make([]uint64, size)...)
	for i := range members {
		hash := maphash.String(s.seed, members[i].name)
		place := hash & (size - 1)
		for ; s.hashes[place] != 0; place = (place + 1) & (size - 1) {
			if s.hashes[place] == hash|1 {
				return false
			}
		}
		s.hashes[place] = hash | 1
	}
	return true
}
