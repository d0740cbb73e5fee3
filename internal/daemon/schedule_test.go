package daemon

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

func TestThePauseAfterAPruneFollowsItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := schedule{first: time.Second, every: time.Hour, rest: 4}
		s.runWithRests(func(rests *wait.Rests) error {
			wait.For(t.Context(), overhead+time.Minute)
			rests.Rest(t.Context(), 10*time.Minute)
			return nil
		})
		if got := time.Until(s.next); got != 4*time.Minute {
			t.Errorf("got a pause of %s, want four times the minute of work", got)
		}
	})
}
