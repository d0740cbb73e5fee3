package model

import (
	"slices"
	"strconv"
	"testing"
)

func records(path Path, events ...int) (all []Record) {
	for _, n := range events {
		all = append(all, Record{N: n, Topic: "a", Key: "k", ID: strconv.Itoa(n), Value: new("v"), Path: path})
	}
	return all
}

func changed(n int, change func(*Record)) []Record {
	all := records(Stream, n)
	change(&all[0])
	return all
}

// Each history has two events of one key, of which the first is flawed. Beside each that breaks a rule is a neighbor that does not.
func TestRules(t *testing.T) {
	type seen = []Observation
	var (
		plain, compacted = Model{}, Model{Compacted: true}
		first, second    = []int{1}, []int{2}
		both             = Observation{Records: records(Stream, 1, 2)}
		onlySecond       = Observation{Records: records(Stream, 2)}
		letter           = Observation{Records: records(Stream, 2), Letters: first, CaughtUp: true}
		agree, differ    = &Verdict{true, "agree", 0}, &Verdict{false, "differ", 68}
		reference        = func(r *Record) { r.Reference = true }
	)
	for _, c := range []struct {
		name  string
		model Model
		seen  seen
		want  []string
	}{
		{"all delivered", plain, seen{both, {CaughtUp: true, Verdict: agree}}, nil},
		{"missing", plain, seen{onlySecond, {CaughtUp: true}}, []string{Lost}},
		{"superseded", compacted, seen{onlySecond, {CaughtUp: true, Rows: second, Verdict: agree}}, nil},
		{"newest missing", compacted, seen{{Records: records(Stream, 1), CaughtUp: true}}, []string{Lost}},
		{"letter vanishes", plain, seen{letter, {}}, []string{Lost}},
		{"letter discarded", plain, seen{letter, {Discard: 1, CaughtUp: true, Verdict: agree}, {Rows: second}}, nil},
		{"in spite of a pause", plain, seen{{Records: records(Stream, 1), Paused: true}}, []string{Unpaused}},
		{"drained during a pause", plain, seen{{Records: records(Stream, 1), Paused: true, Output: drainNotice}}, nil},
		{"recovered during a pause", plain, seen{{Records: records(Table, 1), Paused: true}}, nil},
		{"rolled back", plain, seen{{Records: records(Stream, 0)}}, []string{Invented}},
		{"other value", plain, seen{{Records: changed(1, func(r *Record) { r.Value = new("w") })}}, []string{Invented}},
		{"no value", plain, seen{{Records: changed(1, func(r *Record) { r.Value = nil })}}, []string{Invented}},
		{"other key", plain, seen{{Records: changed(1, func(r *Record) { r.Key = "l" })}}, []string{Invented}},
		{"reference to a small row", plain, seen{{Records: changed(2, reference)}}, []string{Invented}},
		{"late", plain, seen{letter, {Records: records(Retry, 1)}}, []string{Order}},
		{"late and said", plain, seen{letter, {Records: records(Retry, 1), Output: "1 came after later events"}, {Verdict: differ}}, nil},
		{"late and announced", plain, seen{letter, {Records: records(Retry, 1), Output: "1 event will follow any newer events"}, {Verdict: differ}}, nil},
		{"swapped by one command", plain, seen{{Records: records(Table, 2, 1), Output: lateNotice}}, []string{Order}},
		{"swapped by the bridge", plain, seen{{Records: records(Stream, 2, 1), Output: lateNotice}}, []string{Order}},
		{"late after a kill", plain, seen{{Records: append(records(Stream, 2), records(Table, 1)...), Output: lateNotice}}, nil},
		{"said by another command", plain, seen{onlySecond, {Output: lateNotice}, {Records: records(Table, 1)}}, []string{Order}},
		{"old value by a command", compacted, seen{both, {Records: records(Table, 1), Output: lateNotice}}, []string{Stale}},
		{"old value stays", compacted, seen{both, {Records: records(Stream, 1), CaughtUp: true}}, []string{Stale}},
		{"old value on the way", compacted, seen{both, {Records: records(Stream, 1)}, onlySecond, {CaughtUp: true}}, nil},
		{"overtakes", plain, seen{{Records: records(Table, 2), Letters: first, Parking: true}}, []string{Parked}},
		{"parked and retried", plain, seen{{Letters: []int{1, 2}, Parking: true}, {Records: records(Retry, 1, 2), Parking: true}}, nil},
		{"letter replayed", plain, seen{{Letters: first}, {Letters: first, Records: records(Replay, 1)}}, []string{Withheld}},
		{"discarded and published", plain, seen{{Letters: first}, {Discard: 1, Records: records(Retry, 1)}}, []string{Withheld}},
		{"parked without park_keys", plain, seen{{Letters: []int{1, 2}}}, []string{Needless}},
		{"parked behind nothing", plain, seen{{Letters: second, Parking: true}}, []string{Needless}},
		{"at least once", plain, seen{both, both, {Records: records(Table, 1)}}, nil},
		{"exactly once", Model{ExactlyOnce: true}, seen{both, onlySecond}, []string{Repeated}},
		{"recovered twice", Model{Readable: true}, seen{both, {Records: records(Table, 1)}}, []string{Repeated}},
		{"recovered in another form", Model{Readable: true}, seen{{Records: changed(1, reference)}, {Records: records(Table, 1)}}, nil},
		{"repaired in another form", Model{Readable: true}, seen{{Records: changed(1, reference)}, {Records: records(Table, 1), Verdict: differ}}, []string{Repeated}},
		{
			"repaired without a record of delivery",
			Model{Readable: true, Unrecorded: true},
			seen{{Records: changed(1, reference)}, {Records: records(Table, 1), Verdict: differ}},
			nil,
		},
		{"reference", plain, seen{{Records: changed(1, reference)}}, nil},
		{"reference to no row", plain, seen{{Rows: second}, {Records: changed(1, reference)}}, []string{Pruned, Dangling}},
		{"letter pruned", plain, seen{letter, {Letters: first, Rows: []int{}}}, []string{Pruned}},
		{"replay", plain, seen{both, {Records: records(Replay, 2), Replayed: true}}, nil},
		{"empty replay", plain, seen{both, {Replayed: true}}, []string{Incomplete}},
		{"agrees with a letter", plain, seen{letter, {Letters: first, Verdict: agree}}, []string{FalseAgree}},
		{"differs with a letter", plain, seen{letter, {Letters: first, Verdict: differ}}, nil},
		{"differs with exit code 0", plain, seen{{Verdict: &Verdict{false, "differ", 0}}}, []string{FalseAgree}},
		{"agrees and does not know", plain, seen{both, {Verdict: &Verdict{true, "unknown", 0}}}, []string{FalseAgree}},
		{"found", plain, seen{onlySecond, {Answer: &Answer{1, "waiting"}}, {Answer: &Answer{2, "delivered"}}}, nil},
		{"row overlooked", plain, seen{both, {Answer: &Answer{1, ""}}}, []string{Misreported}},
		{"found without a record", plain, seen{onlySecond, {Answer: &Answer{1, "delivered"}}}, []string{Misreported}},
		{"differs for no reason", plain, seen{both, {Verdict: differ}}, []string{FalseAlarm}},
	} {
		t.Run(c.name, func(t *testing.T) {
			for n := 1; n <= 2; n++ {
				c.model.Commit(Event{N: n, ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v"), Flawed: n == 1})
			}
			var got []string
			for _, o := range c.seen {
				if o.Rows == nil {
					o.Rows = []int{1, 2}
				}
				for _, v := range c.model.Observe(o) {
					got = append(got, v.Rule)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestHiddenEventIsOwedOnceRevealed(t *testing.T) {
	var m Model
	m.Commit(Event{N: 1})
	hidden := m.Hide()
	o := Observation{Rows: []int{1}, CaughtUp: true}
	if got := m.Observe(o); got != nil {
		t.Errorf("hidden: got %v, want no violation", got)
	}
	m.Reveal(hidden)
	if got := m.Observe(o); len(got) != 1 || got[0].Rule != Lost {
		t.Errorf("revealed: got %v, want %s", got, Lost)
	}
}

func TestGapHasNoEventThatWasPrunedAndThenLost(t *testing.T) {
	var m Model
	for n := 1; n <= 2; n++ {
		m.Commit(Event{N: n, ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v")})
	}
	m.Observe(Observation{Records: records(Stream, 1, 2), Rows: []int{2}})
	m.Lose([]string{"a"})
	if got, want := m.Hide(), []int{2}; !slices.Equal(got, want) {
		t.Errorf("got the events %v, want %v", got, want)
	}
}

func TestHeldEventIsOwedOnceDue(t *testing.T) {
	for _, c := range []struct {
		held bool
		seen Observation
		want []string
	}{
		{true, Observation{Rows: []int{1}, CaughtUp: true}, nil},
		{true, Observation{Rows: []int{1}, Records: records(Stream, 1)}, []string{Withheld}},
		{true, Observation{}, []string{Pruned}},
		{false, Observation{Rows: []int{1}, CaughtUp: true}, []string{Lost}},
	} {
		var m Model
		m.Commit(Event{N: 1, ID: "1", Topic: "a", Key: "k", Value: new("v"), Hidden: true})
		m.Hold(1, c.held)
		if got := broken(&m, []Observation{c.seen}); !slices.Equal(got, c.want) {
			t.Errorf("held %t, %+v: got %v, want %v", c.held, c.seen, got, c.want)
		}
	}
}

// Event 1 of table t has arrived as a claim check, and a repair after a rewrite of t sends its payload.
func TestRepairAfterARewrite(t *testing.T) {
	for _, c := range []struct {
		other Event
		want  []string
	}{
		{Event{N: 2, Table: "t", Hidden: true}, nil},
		{Event{N: 2, Table: "t"}, []string{Repeated}},
		{Event{N: 2, Table: "u", Hidden: true}, []string{Repeated}},
	} {
		m := Model{Readable: true}
		m.Commit(Event{N: 1, Table: "t", ID: "1", Topic: "a", Key: "k", Value: new("v"), Flawed: true})
		m.Commit(c.other)
		m.Rewrite("t")
		got := broken(&m, []Observation{
			{Rows: []int{1, 2}, Records: changed(1, func(r *Record) { r.Reference = true })},
			{Rows: []int{1, 2}, Records: records(Table, 1), Verdict: &Verdict{false, "differ", 68}},
		})
		if !slices.Equal(got, c.want) {
			t.Errorf("beside a row of %s (hidden: %t): got %v, want %v", c.other.Table, c.other.Hidden, got, c.want)
		}
	}
}

// Each history begins with two events of one key, which were delivered, and then lost with their topic.
func TestLostTopic(t *testing.T) {
	type seen = []Observation
	both, agree := []int{1, 2}, &Verdict{true, "agree", 0}
	for _, c := range []struct {
		name      string
		compacted bool
		seen      seen
		want      []string
	}{
		{"rows kept", false, seen{{Rows: both, CaughtUp: true}}, nil},
		{"row pruned", false, seen{{Rows: []int{2}}}, []string{Pruned}},
		{"agrees without a repair", false, seen{{Rows: both, Records: records(Table, 1), Verdict: agree}}, []string{FalseAgree}},
		{"repaired and pruned", false, seen{{Rows: both, Records: records(Table, 1, 2), Verdict: agree}, {}}, nil},
		{"older value pruned", true, seen{{Rows: []int{2}}}, nil},
		{"newest value pruned", true, seen{{Rows: []int{1}}}, []string{Pruned}},
		{"older value repaired last", true, seen{{Rows: both, Records: records(Table, 2, 1)}}, []string{Stale}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := Model{Compacted: c.compacted, Readable: true}
			for _, n := range both {
				m.Commit(Event{N: n, ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v")})
			}
			m.Observe(Observation{Rows: both, Records: records(Stream, both...)})
			if got := m.Lose([]string{"b"}); got != nil {
				t.Errorf("another topic: got the lost events %v, want none", got)
			}
			if got := m.Lose([]string{"a"}); !slices.Equal(got, both) {
				t.Errorf("got the lost events %v, want %v", got, both)
			}
			if got := broken(&m, c.seen); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

// broken returns the rules that the observations break.
func broken(m *Model, seen []Observation) (rules []string) {
	for _, o := range seen {
		for _, v := range m.Observe(o) {
			rules = append(rules, v.Rule)
		}
	}
	return rules
}
