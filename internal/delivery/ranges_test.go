package delivery

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRangesAreASet(t *testing.T) {
	const size = 40
	for seed := range uint64(300) {
		var r ranges
		var model [size + 1]bool // the last stands for all later ones
		random := rand.New(rand.NewPCG(seed, 0))
		for range 20 {
			from, to, in := random.Uint64N(size), random.Uint64N(size+5), random.IntN(2) == 0
			if to >= size {
				to = forever
			}
			for xid := from; xid < min(to, size+1); xid++ {
				model[xid] = in
			}
			r.set(from, to, in)
			coarse := slices.Clone(r)
			coarse.set(size, forever, false)
			coarse.coarsen(2)
			for xid, want := range model {
				if r.has(uint64(xid)) != want || want && xid < size && !coarse.has(uint64(xid)) {
					t.Fatalf("seed %d: %v, coarse %v: want %t for %d", seed, r, coarse, want, xid)
				}
			}
			if len(coarse) > 4 || r.open() != model[size] || len(slices.Compact(slices.Clone(r))) != len(r) {
				t.Fatalf("seed %d: %v, coarse %v", seed, r, coarse)
			}
		}
	}
}
