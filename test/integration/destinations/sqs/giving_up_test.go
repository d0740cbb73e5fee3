package sqs

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The queue drops duplicates for five minutes, but the bridge counts them.
func TestGivingUpRepeatsNoOtherEvent(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.failEntries("InternalError", "bad")
	s.Write("a-bad", "a2", "b1", "b2")
	bridge := s.Run()
	s.Expect("b1 b2")
	s.AwaitDo(0, "dlq show", "failing at event", s.IDOf("a-bad"))
	s.Do(0, "dlq add "+s.IDOf("a-bad"))
	s.awaitLetters("1 refused")
	s.CaughtUp()
	if status := bridge.AwaitStatus(); status["sessions"] != 1.0 || status["events"] != 3.0 {
		t.Errorf("got %v events in %v sessions, want 3 in one", status["events"], status["sessions"])
	}
}
