package checkpoint

import (
	"context"
	"testing"
	"time"

	"github.com/walferry/walferry/replication"
)

// unawaited is a walStore for whose checkpoint no command waits.
type unawaited struct{ Store }

func (unawaited) Awaited(context.Context) bool { return false }

func TestIdleProgressIsNotPostponedWhileEventsWait(t *testing.T) {
	now := time.Now()
	for _, waiting := range []bool{false, true} {
		k := &Keeper{
			Store: unawaited{}, Interval: time.Second, asked: now, wrote: now,
			Progress: func() replication.Progress { return replication.Progress{Flushed: 100} }, Waiting: func() bool { return waiting },
		}
		if got := k.postpones(t.Context(), now); got == waiting {
			t.Errorf("events wait: %t; got postponed: %t", waiting, got)
		}
	}
}
