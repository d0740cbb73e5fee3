package readers

import "testing"

func TestAReportCountsOnlyForItsTableAndCluster(t *testing.T) {
	report := Release{SystemID: "7", Parts: []uint32{1}, Passed: 100}
	report.Held.Add(50)
	entry := Entry{Reader: "slot b", Outbox: "public.outbox", Relation: 1, Version: version, Release: report}
	with := func(change func(*Entry)) []Entry {
		e := entry
		change(&e)
		return []Entry{e}
	}
	pattern := Entry{Reader: "slot b", Outbox: "*.out*", Version: version}
	for name, c := range map[string]struct {
		entries          []Entry
		shared, releases bool
	}{
		"the same table":        {[]Entry{entry}, true, true},
		"renamed since":         {with(func(e *Entry) { e.Outbox = "public.former" }), true, true},
		"replaced since":        {with(func(e *Entry) { e.Relation = 2 }), true, false},
		"another cluster":       {with(func(e *Entry) { e.SystemID = "8" }), true, false},
		"a restored server":     {with(func(e *Entry) { e.Passed = 300 }), true, false},
		"a later format":        {with(func(e *Entry) { e.Version++ }), true, false},
		"only its pattern":      {[]Entry{pattern}, true, false},
		"its pattern and table": {[]Entry{pattern, entry}, true, true},
		"another table":         {with(func(e *Entry) { e.Outbox, e.Relation = "public.other", 2 }), false, false},
		"the reader itself":     {with(func(e *Entry) { e.Reader = "slot a" }), false, false},
	} {
		l := &List{entries: c.entries, self: "slot a", own: map[string]uint32{"public.outbox": 1}, next: 200}
		others := l.Others("public.outbox", "7")
		if shared := len(others) == 1; shared != c.shared || shared && others[0].Releases(1, 49) != c.releases {
			t.Errorf("%s: got %+v", name, others)
		}
		if len(others) > 0 && (others[0].Releases(1, 50) || others[0].Releases(1, 100) || others[0].Releases(3, 49)) {
			t.Errorf("%s: a row is released that is held, not passed, or of a later partition", name)
		}
	}
}
