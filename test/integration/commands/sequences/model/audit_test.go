package model

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// Each history has three events, each in an hour of its own. The first expires, and the third is hidden and flawed.
func TestAuditRules(t *testing.T) {
	type seen = []Observation
	hour := func(n int) time.Time { return time.Unix(int64(n)*3600, 0) }
	in := func(n int) []Alarm { return []Alarm{{"t", hour(n), hour(n + 1)}} }
	var (
		alarm     = Observation{Alarms: in(3)}
		silent    = Observation{Audit: &Audit{}}
		recovered = Observation{Records: records(Table, 3)}
	)
	for _, c := range []struct {
		name string
		seen seen // after the first two events have arrived
		want []string
	}{
		{"true alarm", seen{silent, alarm, {Audit: &Audit{Verified: 2, Alarms: in(3)}}}, nil},
		{"in the log", seen{{Alarms: in(2)}}, []string{FalseUnsent}},
		{"by the command", seen{{Audit: &Audit{Alarms: in(2)}}}, []string{FalseUnsent}},
		{"other table", seen{{Alarms: []Alarm{{"u", hour(3), hour(4)}}}}, []string{FalseUnsent}},
		{"sent by the bridge", seen{{Records: records(Stream, 3)}, alarm}, []string{FalseUnsent}},
		{"only replayed", seen{{Records: records(Replay, 3)}, silent, alarm}, nil},
		{"alarm stays", seen{alarm, recovered, alarm}, nil},
		{"alarm returns", seen{recovered, silent, alarm}, []string{FalseUnsent}},
		{"logged before the repair", seen{{Alarms: in(3), Repaired: true}}, nil},
		{"after the repair", seen{{Repaired: true}, alarm}, []string{FalseUnsent}},
		{"after the repair of another period", seen{{Repaired: true, Repairs: in(2)}, alarm}, nil},
		{"unsent row verified", seen{{Audit: &Audit{Verified: 3}}}, []string{FalseVerified}},
		{"dead letter verified", seen{{Audit: &Audit{Verified: 3}, Letters: []int{3}}}, nil},
		{"deleted during the audit", seen{{Audit: &Audit{Verified: 2}, Rows: []int{2, 3}}}, nil},
		{"deleted before the audit", seen{{Rows: []int{2, 3}}, {Audit: &Audit{Verified: 2}}}, []string{FalseVerified}},
		{"nothing verified", seen{{Audit: &Audit{Undisturbed: true}}}, []string{Unverified}},
		{"young row verified", seen{{Audit: &Audit{Verified: 1, Undisturbed: true}}}, nil},
		{"repeated and said", seen{{Records: records(Table, 2), Repairs: in(2), Output: repeatNotice}}, nil},
		{"repeated silently", seen{{Records: records(Table, 2), Repairs: in(2)}}, []string{Repeated}},
		{"repeated in another period", seen{{Records: records(Table, 2), Repairs: in(3), Output: repeatNotice}}, []string{Repeated}},
	} {
		m := Model{Readable: true}
		for n := 1; n <= 3; n++ {
			m.Commit(Event{N: n, Table: "t", ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v"), At: hour(n), Expires: n == 1, Hidden: n == 3, Flawed: n == 3})
		}
		var got []string
		for _, o := range append(seen{{Records: records(Stream, 1, 2)}}, c.seen...) {
			if o.Rows == nil {
				o.Rows = []int{1, 2, 3}
			}
			for _, v := range m.Observe(o) {
				got = append(got, v.Rule)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestALostEventIsOwedOnlyIfItHasARow(t *testing.T) {
	for _, rows := range [][]int{nil, {1}} {
		var m Model
		m.Commit(Event{N: 1, ID: "1", Topic: "a", Key: "k", Value: new("v"), Hidden: true})
		m.Observe(Observation{Records: records(Table, 1), Rows: rows})
		m.Lose([]string{"a"})
		m.Reveal([]int{1})
		got := m.Observe(Observation{CaughtUp: true, Rows: rows})
		if len(got) != len(rows) {
			t.Errorf("with the rows %v: got %v", rows, got)
		}
	}
}
