package flow

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/replication"
)

func TestAStallOutlastsAReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slot := replication.Slot{Active: true, ActivePID: "77", KeepLimit: -1, RestartLSN: start, ConfirmedFlush: start, ServerLSN: start + 500}
		var earlier *Watcher
		for i, want := range []Verdict{Stalled, Stalled, Flowing} {
			w := NewWatcher(Target{Slot: "s", Patience: Patience(0)}, func() Own { return Own{Walsender: "77"} }, zerolog.Nop())
			looks := 10
			if earlier != nil {
				w.Succeed(earlier)
				if w.Report().Progress.Side != OldWalsender {
					t.Fatalf("got %+v before the first look", w.Report())
				}
				looks = 1
			}
			if want == Flowing {
				slot.ConfirmedFlush++
			}
			ctx, stop := context.WithCancel(t.Context())
			go func() { _ = w.Run(ctx) }()
			for range looks {
				w.Offer(new(slot))
				<-time.After(lookEvery)
			}
			if got := w.Report().Progress; got.Verdict != want {
				t.Errorf("watcher %d: got %+v, want %s", i, got, want)
			}
			stop()
			synctest.Wait()
			earlier = w
		}
	})
}
