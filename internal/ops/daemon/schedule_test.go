package daemon

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

func TestThePauseAfterAPruneFollowsItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := schedule{first: time.Second, every: time.Hour, rest: 4}
		s.runWithRests(t.Context(), func(ctx context.Context) error {
			wait.For(ctx, overhead+time.Minute)
			wait.Rest(ctx, 10*time.Minute)
			return nil
		})
		if got := time.Until(s.next); got != 4*time.Minute {
			t.Errorf("got a pause of %s, want four times the minute of work", got)
		}
	})
}
