package catchup

import (
	"testing"
	"testing/synctest"
)

func TestALegNamesTheProcessThatItWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, leg := &Tracker{}, &Leg{Config: Config{ReadBuffer: 64}, results: make(chan *result), batch: &batch{}}
		awaits := func(want string) {
			t.Helper()
			synctest.Wait()
			if got := tracker.Awaited(); got != want {
				t.Errorf("got pid %q, want %q", got, want)
			}
		}
		tracker.leg.Store(leg)
		leg.planning.Store(7)
		awaits("")
		go func() { _, _ = leg.Next(nil) }()
		awaits("7")
		reader := &result{batches: make(chan *batch)}
		reader.pid.Store(8)
		leg.results <- reader
		awaits("8")
		reader.batches <- &batch{data: []byte{'B'}, ends: []int{1}}
		awaits("")
	})
}
