package catchup

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/event"
)

const mib = 1 << 20

func TestAttemptsInVainComeLessOften(t *testing.T) {
	tracker := &Tracker{Config: Config{After: mib}}
	tracker.See(1000*mib, 0)
	at := event.LSN(0)
	for _, wait := range []event.LSN{1, 2, 4, 8, 16, 32, 32} {
		tracker.ended(at, false, errors.New("no right"))
		if at += wait * mib; tracker.due(at-1) || !tracker.due(at) {
			t.Fatalf("the next attempt is not %d MiB later", wait)
		}
	}
	tracker.ended(at, false, &rangeError{at + 100*mib, errPinned})
	if tracker.due(at + 99*mib) {
		t.Error("an attempt is due in the range that has failed")
	}
	tracker.See(at, at)
	tracker.See(at+mib, at)
	if !tracker.due(at) || tracker.Status(true).Refused != "" {
		t.Errorf("a new backlog waits for the last one: %+v", tracker.Status(true))
	}
}

func TestTheExpectedEndCountsNewWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, leg := &Tracker{Config: Config{After: mib}}, &Leg{}
		leg.readers.Store(2)
		tracker.See(1000*mib, 0)
		tracker.moved(leg, 0)
		if got, want := tracker.Status(true).String(), "catching up: 1000 MiB of WAL left, the end is not known yet"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		<-time.After(10 * time.Second)
		tracker.See(1100*mib, 0)
		tracker.moved(leg, 300*mib)
		if got := tracker.Status(true); got.Left != 800*mib || got.Seconds != 40 || got.Read != 300*mib {
			t.Errorf("got %+v, want 800 MiB in 40 s", got)
		}
		if got := tracker.Status(false).String(); got != "" {
			t.Errorf("without the slot: got %q", got)
		}
	})
}
