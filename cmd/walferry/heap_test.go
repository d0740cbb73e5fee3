package main

import "testing"

func TestOnlyASmallHeapGrowsByMoreThanItsPercentage(t *testing.T) {
	g := growth{percent: 50, atLeast: 12 << 20}
	for live, want := range map[uint64]int{0: 150, 12 << 20: 100, 24 << 20: 50, 500 << 20: 50} {
		if got := g.percentOf(live); got != want {
			t.Errorf("with %d live bytes: got %d %%, want %d %%", live, got, want)
		}
	}
}
