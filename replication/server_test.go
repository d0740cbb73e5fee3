package replication

import "testing"

func TestMinorsThatSkipAddedTables(t *testing.T) {
	for version, want := range map[int]bool{
		140017: true, 140018: false, 150012: true, 150013: false, 160002: true, 160009: false, 170004: true, 170005: false, 180000: false, 190000: false,
	} {
		if got := (&Server{Version: version}).SkipsAddedTables(); got != want {
			t.Errorf("%d: %v, want %v", version, got, want)
		}
	}
}
