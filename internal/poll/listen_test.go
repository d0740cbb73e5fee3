package poll

import (
	"testing"
	"time"
)

func TestNotificationsArePostponedOnlyUnderLoad(t *testing.T) {
	pace := newNotifyPace()
	now := time.Now()
	polls := map[time.Time]bool{}
	for range 1000 {
		now = now.Add(time.Millisecond)
		at := pace.next(now)
		if delay := at.Sub(now); delay < 0 || delay > notifyEvery {
			t.Fatalf("got a delay of %s, want at most %s", delay, notifyEvery)
		}
		polls[at] = true
	}
	if most := int(time.Second/notifyEvery) + notifyBurst; len(polls) > most {
		t.Errorf("got %d polls in a second, want at most %d", len(polls), most)
	}
	for range 10 {
		now = now.Add(100 * time.Millisecond)
		if at := pace.next(now); !at.Equal(now) {
			t.Errorf("after a quiet time, got a delay of %s", at.Sub(now))
		}
	}
}
