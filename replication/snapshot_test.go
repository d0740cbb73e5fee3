package replication

import (
	"math"
	"testing"

	"github.com/walferry/walferry/internal/event"
)

func TestSnapshotShows(t *testing.T) {
	const walEnd = 1000
	for _, c := range []struct {
		text   string
		xid    uint32
		commit event.LSN
		want   bool
	}{
		{"10:20:10,14", 9, 1, true},
		{"10:20:10,14", 10, 1, false},
		{"10:20:10,14", 11, 1, true},
		{"10:20:10,14", 14, 1, false},
		{"10:20:10,14", 20, 1, false},
		{"20:20:", 19, 1, true},
		{"20:20:", 19, walEnd, false}, // the same ID in a later epoch
		{"4294967290:4294967300:4294967290", math.MaxUint32, 1, true},
		{"4294967290:4294967300:4294967290", math.MaxUint32 - 5, 1, false},
		{"4294967290:4294967300:4294967290", 3, 1, true},
		{"4294967290:4294967300:4294967290", 4, 1, false},
	} {
		s := snapshot{walEnd: walEnd}
		if err := s.parse(c.text); err != nil {
			t.Fatal(err)
		}
		if got := s.shows(c.xid, c.commit); got != c.want {
			t.Errorf("%s shows %d with the commit %s: got %t, want %t", c.text, c.xid, c.commit, got, c.want)
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	for _, seed := range []string{"10:20:10,14", "3:3:", "", "7", "1:x:"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s := snapshot{walEnd: 2}
		if s.parse(text) != nil {
			return
		}
		for _, xid := range s.running {
			if !precedes(xid, s.xmin) && s.shows(xid, 1) {
				t.Errorf("%q shows the running transaction %d", text, xid)
			}
		}
	})
}
