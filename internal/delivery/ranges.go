package delivery

import (
	"math"
	"slices"
	"sort"
)

// ranges is a set of transaction IDs with their epoch. It lists in ascending order where each range begins, and the ID
// after its end. If the length is odd, the last range is open: it has no end.
//
// For example, {5, 8, 20} contains 5, 6, 7, and all IDs from 20 on. {0} contains every ID, and nil contains none.
type ranges []uint64

// forever is the end of a range that has none.
const forever = math.MaxUint64

func (r ranges) has(xid uint64) bool { return r.upTo(xid)%2 == 1 }

func (r ranges) open() bool { return len(r)%2 == 1 }

func (r ranges) hasSeveral() bool { return len(r) > 2 }

// beginsAfterGap reports whether any range begins after an ID that is not in the set.
func (r ranges) beginsAfterGap() bool {
	beginsLate := len(r) > 0 && r[0] > 0
	return r.hasSeveral() || beginsLate
}

// upTo returns how many bounds are at most xid.
func (r ranges) upTo(xid uint64) int {
	return sort.Search(len(r), func(i int) bool { return r[i] > xid })
}

// set puts from <= xid < to into the set, or takes them out.
func (r *ranges) set(from, to uint64, in bool) {
	if from >= to {
		return
	}
	low, _ := slices.BinarySearch(*r, from)
	high := r.upTo(to)
	bounds := make([]uint64, 0, 2)
	// The bounds from low to high are removed. A new bound is needed only where the neighboring ID differs.
	inBefore := low%2 == 1
	inAfter := high%2 == 1
	if inBefore != in {
		bounds = append(bounds, from)
	}
	if inAfter != in && to != forever {
		bounds = append(bounds, to)
	}
	*r = slices.Replace(*r, low, high, bounds...)
}

// setAll calls set for each range of other, which must not be open.
func (r *ranges) setAll(other ranges, in bool) {
	for i := 0; i+1 < len(other); i += 2 {
		r.set(other[i], other[i+1], in)
	}
}

// rangesEach is how many ranges are stored for one table at most.
const rangesEach = 256

// add puts an ID into the set, and coarsens it to at most n ranges.
func (r *ranges) add(xid uint64, n int) {
	if !r.has(xid) {
		r.set(xid, xid+1, true)
		r.coarsen(n)
	}
}

// coarsen joins the ranges that are closest to each other, until there are at most n. So the set only grows.
func (r *ranges) coarsen(n int) {
	for b := *r; len(b) > 2*n; b = *r {
		closest := 1
		for i := 3; i+1 < len(b); i += 2 {
			if b[i+1]-b[i] < b[closest+1]-b[closest] {
				closest = i
			}
		}
		*r = slices.Delete(b, closest, closest+2)
	}
}

// Transactions is a set of transaction IDs of limited size: if it gets too many ranges, it takes in the IDs between
// some of them.
type Transactions []uint64

// Add puts an ID into the set.
func (t *Transactions) Add(xid uint64) { (*ranges)(t).add(xid, rangesEach) }

// Has reports whether an ID is in the set.
func (t Transactions) Has(xid uint64) bool { return ranges(t).has(xid) }
