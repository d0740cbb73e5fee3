package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestQuantile(t *testing.T) {
	var hundred []time.Duration
	for i := range 100 {
		hundred = append(hundred, time.Duration(i+1)*time.Millisecond)
	}
	for _, test := range []struct {
		sorted []time.Duration
		q      float64
		want   float64
	}{
		{hundred, 0.5, 50},
		{hundred, 0.9, 90},
		{hundred, 0.99, 99},
		{hundred, 0.999, 100},
		{hundred[:1], 0.5, 1},
		{hundred[:3], 0.5, 2},
		{[]time.Duration{1500 * time.Nanosecond}, 0.99, 0.001},
	} {
		if got := quantile(test.sorted, test.q); got != test.want {
			t.Errorf("quantile %v of %d: got %v ms, want %v", test.q, len(test.sorted), got, test.want)
		}
	}
}

func TestSummarize(t *testing.T) {
	var took []time.Duration
	for _, i := range rand.Perm(1000) {
		took = append(took, time.Duration(i+1)*time.Millisecond)
	}
	b := latencyBlock{latencyCase: latencyCase{rate: 100, draining: true}, contestant: direct, round: 2}
	want := Latency{
		Contestant: direct, Rate: 100, Draining: true, Round: 2, Events: 1000,
		P50: 500, P90: 900, P99: 990, P999: 999, Max: 1000,
	}
	if got := summarize(b, took); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The contestants take turns, every block has a topic of its own, and the load is that of the rate.
func TestBlocks(t *testing.T) {
	plan := newLatencyPlan(options{rounds: 3})
	var order []string
	for _, b := range plan.blocks(latencyCase{rate: 1000}) {
		order = append(order, fmt.Sprint(b.contestant, " ", b.round))
		if b.warmup != 2001 || b.events != 10000 || b.total() != 12001 {
			t.Errorf("%s: %d and %d events, %d in all; want the probe, 2 s and 10 s of them", b.name(), b.warmup, b.events, b.total())
		}
	}
	if want := []string{
		"walferry 1", "direct 1", "exactly_once 1", "exactly_once 2", "direct 2", "walferry 2", "walferry 3", "direct 3", "exactly_once 3",
	}; !slices.Equal(order, want) {
		t.Errorf("got %q, want %q", order, want)
	}
	for _, quick := range []bool{true, false} {
		plan, names := newLatencyPlan(options{quick: quick, base: "abc"}), map[string]bool{}
		for _, c := range plan.cases {
			for _, b := range plan.blocks(c) {
				if names[b.name()] {
					t.Errorf("two blocks are called %s", b.name())
				}
				names[b.name()] = true
			}
		}
	}
}

func TestLatencyPair(t *testing.T) {
	plan := newLatencyPlan(options{only: []string{latencyPair}, base: "abc", rounds: 2})
	var got []string
	for _, c := range plan.cases {
		for _, b := range plan.blocks(c) {
			got = append(got, b.name())
		}
	}
	if want := []string{"walferry-1000-1", "base-1000-1", "base-1000-2", "walferry-1000-2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSchedule(t *testing.T) {
	b := latencyBlock{latencyCase: latencyCase{rate: 1000}, round: 1, events: 10_000}
	due := b.schedule()
	if last := due[len(due)-1]; due[0] != 0 || last < 9990*time.Millisecond || last > 10*time.Second {
		t.Errorf("the events are due from %s to %s, want ten seconds", due[0], last)
	}
	long := 0
	for n := 1; n < len(due); n++ {
		if due[n]-due[n-1] > time.Millisecond {
			long++
		}
	}
	if long < 3500 || long > 3900 {
		t.Errorf("%d gaps are longer than the mean, want about 1/e of 10,000", long)
	}
	b.contestant = direct
	if !slices.Equal(b.schedule(), due) {
		t.Error("another contestant of the round has another schedule")
	}
}

func TestArrivals(t *testing.T) {
	start := time.Now()
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	closed := func(c chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	a := newArrivals(3)
	if closed(a.any) {
		t.Error("something has arrived, want nothing")
	}
	sent := []time.Time{at(0), at(1), at(2)}
	for i, key := range []string{"2", "0", "1"} {
		if closed(a.all) {
			t.Errorf("all have arrived before event %s", key)
		}
		if err := a.add([]byte(key), at(10+i)); err != nil {
			t.Fatal(err)
		}
		if !closed(a.any) {
			t.Error("nothing has arrived, want something")
		}
	}
	if !closed(a.all) {
		t.Error("not all have arrived")
	}
	took, err := a.took(sent, 1)
	if want := []time.Duration{11 * time.Millisecond, 8 * time.Millisecond}; err != nil || !slices.Equal(took, want) {
		t.Errorf("got %v, %v, want %v", took, err, want)
	}
	for key, want := range map[string]string{"1": "twice", "3": "none of the events", "-1": "none of the events", "x": "none of the events", "": "none of the events"} {
		if err := a.add([]byte(key), at(99)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("event %q: got %v, want an error with %q", key, err, want)
		}
	}
}

// What was never sent, has not arrived, or arrived before it was sent, is not a duration.
func TestTookFails(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct{ sent, at time.Time }{
		"never sent":  {time.Time{}, now},
		"not arrived": {now, time.Time{}},
		"too early":   {now, now.Add(-time.Millisecond)},
	} {
		a := arrivals{at: []time.Time{test.at}}
		if took, err := a.took([]time.Time{test.sent}, 0); err == nil {
			t.Errorf("%s: got %v, want an error", name, took)
		}
	}
}

func TestLatencyEvent(t *testing.T) {
	a, b := newLatencyEvent(7), newLatencyEvent(7)
	if a.id == b.id || len(a.id) != 36 || a.key != "7" || a.payload != b.payload {
		t.Errorf("got %+v and %+v, want one event with two ids", a, b)
	}
}
