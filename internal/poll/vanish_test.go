package poll

import (
	"testing"

	"github.com/walferry/walferry/internal/delivery/readers"
)

func TestOnlyRemovalsThatWereNotAnnouncedVanish(t *testing.T) {
	type counts = map[uint32]int64
	var was *Removals
	for _, step := range []struct {
		name      string
		deleted   counts
		announced readers.Removed
		want      readers.Removed
	}{
		{"the first look", counts{1: 7, 2: 0}, readers.Removed{}, readers.Removed{}},
		{"prune announces", counts{1: 7, 2: 0}, readers.Removed{Rows: 10, Partitions: 1}, readers.Removed{}},
		{"Postgres counts late", counts{1: 17}, readers.Removed{Rows: 10, Partitions: 1}, readers.Removed{}},
		{"a service deletes", counts{1: 20, 3: 1}, readers.Removed{Rows: 10, Partitions: 1}, readers.Removed{Rows: 4}},
		{"the statistics are reset", counts{1: 0, 3: 0}, readers.Removed{Rows: 10, Partitions: 1}, readers.Removed{}},
		{"another reader is dropped", counts{1: 0, 3: 0}, readers.Removed{}, readers.Removed{}},
		{"a partition is detached", counts{1: 0}, readers.Removed{}, readers.Removed{Partitions: 1}},
	} {
		now := &Removals{Table: "7/1", Deleted: step.deleted, Announced: step.announced}
		got := now.advance(was)
		was = now
		if got != step.want {
			t.Errorf("%s: got %+v, want %+v", step.name, got, step.want)
		}
	}
}
