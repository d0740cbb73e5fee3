package checkpoint

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// The ends of topics are written with the progress, and only if they have changed. Without progress they wait for endsAfter.
func TestEndsAreWrittenWhenTheyChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, ends, pos, written := memory{}, map[string][]byte{"orders": []byte("1"), "invoices": []byte("1")}, event.LSN(0x100), 0
		k := &Keeper{
			Store: store, Key: checkpointKey, Ends: func() map[string][]byte { return ends },
			Progress: func() replication.Progress { return replication.Progress{Flushed: pos} }, Written: func(*Checkpoint) { written++ },
		}
		timelines, _ := replication.ParseTimelines(1, "")
		if err := k.Begin(t.Context(), ServerState{SystemID: "7000", Timelines: timelines}, Resume{From: k.Progress()}, true); err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			name    string
			wait    time.Duration
			end     string
			pos     event.LSN
			written int
			stored  string
		}{
			{"nothing has changed", endsAfter, "1", 0x100, 1, "1"},
			{"progress", 0, "2", 0x200, 2, "2"},
			{"an end without progress", endsAfter / 2, "3", 0x200, 2, "2"},
			{"the same, later", endsAfter / 2, "3", 0x200, 3, "3"},
		} {
			<-time.After(step.wait)
			ends["orders"], pos = []byte(step.end), step.pos
			if err := k.writeProgress(t.Context(), endsAfter); err != nil {
				t.Fatal(err)
			}
			if got := string(store[checkpointKey+EndKey+"orders"]); got != step.stored || written != step.written {
				t.Errorf("%s: %d checkpoints, end %s; want %d and %s", step.name, written, got, step.written, step.stored)
			}
		}
	})
}

func TestCheckpointsContinueWhenTheClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		progress := replication.Progress{Flushed: 0x100}
		k := &Keeper{
			Store: memory{}, Key: checkpointKey, Interval: time.Second,
			Hurry: func() bool { return false }, Progress: func() replication.Progress { return progress },
		}
		timelines, _ := replication.ParseTimelines(1, "")
		if err := k.Begin(t.Context(), ServerState{SystemID: "7000", Timelines: timelines}, Resume{From: progress}, true); err != nil {
			t.Fatal(err)
		}
		k.next.Time = k.next.Time.Add(time.Hour) // the wall clock was ahead at that checkpoint
		progress.Flushed = 0x200
		ctx, cancel := context.WithTimeout(t.Context(), 2*k.Interval)
		defer cancel()
		if err := k.Run(ctx, ctx); err != nil || k.Confirmable() != progress.Flushed {
			t.Errorf("got %s and the error %v, want %s", k.Confirmable(), err, progress.Flushed)
		}
	})
}
