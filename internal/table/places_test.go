package table

import (
	"math/rand/v2"
	"sort"
	"testing"
)

func TestPlacesKeepEachRowInLimitedSpace(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, rows := range []int{100, 10 * maxRanges} {
		tuples := []uint64{0, lastTuple}
		for range rows {
			tuples = append(tuples, random.Uint64N(1_000_000)*tuplesPerPage+random.Uint64N(50))
		}
		var p Places
		for _, tuple := range tuples {
			p.Add(1, tuple)
		}
		ranges := coarsened(p.ranges)
		if len(p.ranges) > 2*maxRanges || len(ranges) > maxRanges {
			t.Errorf("%d rows: got %d ranges, and %d for a statement", rows, len(p.ranges), len(ranges))
		}
		for i, r := range ranges {
			if i > 0 && r.first <= ranges[i-1].last {
				t.Fatalf("%v follows %v, so rows would be read twice", r, ranges[i-1])
			}
			if rows < maxRanges && r.first != r.last {
				t.Fatalf("got %v, want a single row", r)
			}
		}
		for _, tuple := range tuples {
			if i := sort.Search(len(ranges), func(i int) bool { return ranges[i].last >= tuple }); ranges[i].first > tuple {
				t.Fatalf("no range has %d", tuple)
			}
		}
	}
}

func TestDivideLeavesNoGap(t *testing.T) {
	for _, pages := range []uint64{0, 1, 8, 9, 8*maxRanges - 1, 8 * maxRanges, 25_000_000, 1<<32 - 1} {
		ranges := divide(pages)
		next := uint64(0)
		for _, r := range ranges {
			if r.first != next || r.last < r.first {
				t.Fatalf("%d pages: got %v, want a range from %d", pages, r, next)
			}
			next = r.last + 1
		}
		if next != lastTuple+1 || len(ranges) > maxRanges {
			t.Errorf("%d pages: got %d ranges that end before %d", pages, len(ranges), next)
		}
	}
}
