package patience

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWaitEndsByItsProgress(t *testing.T) {
	for name, c := range map[string]struct {
		state func(second int) int
		ends  time.Duration
		cause string
	}{
		"no progress":          {func(int) int { return 0 }, 61 * time.Second, "no progress for 1m0s"},
		"progress for a while": {func(second int) int { return min(second, 100) }, 160 * time.Second, "no progress for 1m0s"},
		"going in circles":     {func(second int) int { return second % 3 }, 63 * time.Second, "no progress for 1m0s"},
		"endless change":       {func(second int) int { return second }, 5 * time.Minute, "no end after 5m0s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				ctx, cancel := Context(t.Context(), time.Minute, func() string { return fmt.Sprint(c.state(int(time.Since(began).Seconds()))) })
				defer cancel()
				<-ctx.Done()
				if got, cause := time.Since(began), context.Cause(ctx); got != c.ends || cause.Error() != c.cause {
					t.Errorf("got %q after %v, want %q after %v", cause, got, c.cause, c.ends)
				}
			})
		})
	}
}
