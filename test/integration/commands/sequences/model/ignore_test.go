package model

import (
	"slices"
	"testing"
)

// Each history has one event, which was written while its topic was ignored.
func TestRulesForIgnoredTopics(t *testing.T) {
	var (
		deleted  = Observation{CaughtUp: true}
		kept     = Observation{CaughtUp: true, Rows: []int{1}}
		replayed = Observation{CaughtUp: true, Records: []Record{{N: 1, Topic: "c", Path: Replay}}}
		nothing  = func(*Model) {}
		takeBack = func(m *Model) { m.TakeBack() }
		replay   = func(m *Model) { m.Reveal(m.TakeBack()) }
		settle   = func(m *Model) { m.GiveUp(m.TakeBack()) }
	)
	for name, c := range map[string]struct {
		user func(*Model)
		seen Observation
		want []string
	}{
		"ignored and deleted":    {nothing, deleted, nil},
		"ignored and published":  {nothing, replayed, []string{Withheld}},
		"taken back and kept":    {takeBack, kept, nil},
		"taken back and deleted": {takeBack, deleted, []string{Pruned}},
		"replayed":               {replay, replayed, nil},
		"left out by the replay": {replay, kept, []string{Lost}},
		"settled and deleted":    {settle, deleted, nil},
	} {
		m := &Model{}
		m.Ignore("c")
		m.Commit(Event{N: 1, Topic: "c"})
		c.user(m)
		var got []string
		for _, v := range m.Observe(c.seen) {
			got = append(got, v.Rule)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
