package state

import (
	"testing"
	"time"
)

func TestWhichReplayCompletesAnother(t *testing.T) {
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	byName := Extent{From: 500, Since: noon}
	for name, c := range map[string]struct {
		next, interrupted Extent
		want              bool
	}{
		"the same name":           {byName, byName, true},
		"an earlier LSN":          {Extent{From: 400}, byName, true},
		"a later LSN":             {Extent{From: 600}, byName, false},
		"an earlier time":         {Extent{Since: noon.Add(-time.Hour)}, byName, true},
		"a later time":            {Extent{Since: noon.Add(time.Hour)}, byName, false},
		"a time, for an LSN":      {Extent{Since: noon}, Extent{From: 500}, false},
		"an LSN, for a time":      {Extent{From: 1}, Extent{Since: noon}, false},
		"all rows":                {Extent{}, Extent{From: 500, Selection: "k"}, true},
		"a range, for all rows":   {Extent{Since: noon}, Extent{}, false},
		"the same key":            {Extent{Selection: "k"}, Extent{Selection: "k"}, true},
		"another key":             {Extent{Selection: "j"}, Extent{Selection: "k"}, false},
		"a key, for all its keys": {Extent{Selection: "k"}, byName, false},
	} {
		if got := c.next.Covers(c.interrupted); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
