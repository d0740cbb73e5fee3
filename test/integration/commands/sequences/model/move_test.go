package model

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// Each history has three delivered events, each in an hour of its own. The first expires. After the audit, a fourth joins the third's period.
func TestWhatAMoveMayRepeat(t *testing.T) {
	for _, c := range []struct {
		name      string
		complete  bool // the audit
		outdated  bool // other steps have followed it
		published []int
		want      []string
	}{
		{name: "the new row", complete: true, published: []int{4}},
		{name: "its period", complete: true, published: []int{3, 4}},
		{name: "a period that keep prunes", complete: true, published: []int{1, 4}},
		{name: "a verified period", complete: true, published: []int{2, 4}, want: []string{Repeated}},
		{name: "with unknown rows", published: []int{2, 4}},
		{name: "with an old audit", complete: true, outdated: true, published: []int{2, 4}},
		{name: "nothing", complete: true, want: []string{Lost}},
	} {
		var m Model
		commit := func(n int, hour int64) {
			m.Commit(Event{N: n, Table: "t", ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v"), At: time.Unix(hour*3600, 0), Expires: n == 1})
		}
		for n := 1; n <= 3; n++ {
			commit(n, int64(n))
		}
		m.Observe(Observation{Records: records(Stream, 1, 2, 3), Rows: []int{1, 2, 3}, Audit: &Audit{Complete: c.complete}})
		if c.outdated {
			m.BeginMove()
		}
		commit(4, 3)

		var got []string
		for _, v := range m.Observe(Observation{Records: records(Table, c.published...), Rows: []int{1, 2, 3, 4}, CaughtUp: true, Moved: true}) {
			got = append(got, v.Rule)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
