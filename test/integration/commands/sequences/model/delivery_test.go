package model

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// Each history has three events. The first expires and has arrived, the second is hidden, and the third was written for two readers.
func TestDeliveryRules(t *testing.T) {
	type seen = []Observation
	at := time.Unix(3600, 0)
	var (
		all     = []int{1, 2, 3}
		alarms  = []Alarm{{"t", at, at.Add(time.Minute)}}
		wider   = []Alarm{{"t", at, at.Add(time.Hour)}}
		alarm   = Observation{Rows: all, Audit: &Audit{Alarms: alarms}}
		doubts  = []Doubt{{"find", "unknown"}}
		erased  = func(r *Record) { r.Value = new("erased") }
		resent  = func(r *Record) { erased(r); r.Path = Table }
		nothing = func(*Model) {}
		erase   = func(m *Model) { m.Change(1, "erased") }
		reveal  = func(m *Model) { m.Reveal(m.Hide()) }
		abandon = func(m *Model) { m.Delete(2); reveal(m) }
	)
	for _, c := range []struct {
		name string
		user func(*Model)
		seen seen
		want []string
	}{
		{"unsent row deleted by walferry", nothing, seen{{Rows: []int{1, 3}}}, []string{Pruned}},
		{"unsent row deleted by the user", abandon, seen{{Rows: []int{1, 3}, CaughtUp: true}}, nil},
		{"unsent row not repaired", reveal, seen{{Rows: all, CaughtUp: true}}, []string{Lost}},

		{"deleted before the second reader", nothing, seen{{Rows: []int{1, 2}}}, []string{Unshared}},
		{"deleted after the second reader", nothing, seen{{Rows: all, Copies: []int{3}}, {Rows: []int{1, 2}}}, nil},
		{"older than the second reader", nothing, seen{{Rows: []int{2, 3}}}, nil},
		{"second reader dropped", func(m *Model) { m.Share("") }, seen{{Rows: []int{1, 2}}}, nil},
		{"shared row deleted by the user", func(m *Model) { m.Delete(3) }, seen{{Rows: []int{1, 2}}}, nil},

		{"prune reports all", nothing, seen{{Rows: all, Cleaning: &Cleaning{Reported: 3}}}, nil},
		{"prune reports too few", nothing, seen{{Rows: all, Cleaning: &Cleaning{Reported: 2}}}, []string{Unreported}},
		{"keep reports the old row", nothing, seen{{Rows: all, Cleaning: &Cleaning{ByKeep: true, Reported: 1}}}, nil},
		{"keep deletes the old row", nothing, seen{{Rows: []int{2, 3}, Cleaning: &Cleaning{ByKeep: true}}}, nil},
		{"keep is silent", nothing, seen{{Rows: all, Cleaning: &Cleaning{ByKeep: true}}}, []string{Unreported}},

		{"proven row pruned", nothing, seen{{Rows: []int{2, 3}, Released: []int{1}}}, nil},
		{"proven row kept", nothing, seen{{Rows: all, Released: []int{1}}}, []string{Overkept}},

		{"agreement", nothing, seen{{Rows: all, AfterRepair: true}}, nil},
		{"doubt after a repair", nothing, seen{{Rows: all, AfterRepair: true, Doubts: doubts}}, []string{Disputed}},
		{"doubt without a repair", nothing, seen{{Rows: all, Doubts: doubts}}, nil},

		{"alarm stays", nothing, seen{alarm, {Rows: all, Audit: &Audit{Unrepaired: true, Alarms: wider}}}, nil},
		{"alarm ends by itself", nothing, seen{alarm, {Rows: all, Audit: &Audit{Unrepaired: true}}}, []string{Silenced}},
		{"alarm ends by a repair", nothing, seen{alarm, {Rows: all, Audit: &Audit{}}}, nil},

		{"changed row sent", erase, seen{{Rows: all, Records: changed(1, resent)}}, nil},
		{"changed row sent twice", erase, seen{{Rows: all, Records: changed(1, resent)}, {Rows: all, Records: changed(1, resent)}}, []string{Repeated}},
		{"update streamed", erase, seen{{Rows: all, Records: changed(1, erased)}}, []string{Invented}},
	} {
		m := Model{Readable: true}
		event := func(n int) Event {
			return Event{N: n, Table: "t", ID: strconv.Itoa(n), Topic: "a", Key: "k", Value: new("v"), At: at, Expires: n == 1, Hidden: n == 2}
		}
		m.Commit(event(1))
		m.Commit(event(2))
		m.Share("t")
		m.Commit(event(3))
		m.Observe(Observation{Rows: all, Records: records(Stream, 1, 3)})
		c.user(&m)
		if got := broken(&m, c.seen); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
