package sender

import (
	"testing"
	"time"
)

func TestEachRoundHalvesTheLimitOrRaisesItByOne(t *testing.T) {
	for _, test := range []struct {
		meaning Meaning
		blamed  bool
	}{{Overloaded, false}, {TimedOut, false}, {TimedOut, true}} {
		p := newPace(8, time.Minute)
		now := time.Now()
		round := func(answer func(attempt)) int {
			a := attempt{began: now, ended: now.Add(time.Second), parallel: int(p.limit)}
			for range a.parallel {
				answer(a)
			}
			now = a.ended
			return int(p.limit)
		}
		if got := round(p.adapt); got != 8 {
			t.Errorf("%+v: got the limit %d after the first round, want 8", test, got)
		}
		for _, want := range []int{4, 2, 1, 1} {
			if got := round(func(a attempt) { p.slow(Outcome{Meaning: test.meaning}, a, test.blamed, false) }); got != want {
				t.Errorf("%+v: got the limit %d, want %d", test, got, want)
			}
		}
		for before := 1; before < 8; {
			got := max(round(p.adapt), round(p.adapt))
			if got <= before || got > before+2 {
				t.Fatalf("%+v: got the limit %d two rounds after %d", test, got, before)
			}
			before = got
		}
	}
}
