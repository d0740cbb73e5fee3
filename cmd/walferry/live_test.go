package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/health/monitor"
)

// followed runs follow for a bridge that publishes 1,500 events a second for three minutes, is idle for three, and is stopped. It returns
// what people see.
func followed(t *testing.T, terminal bool) (seen string) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		var events, inflight atomic.Int64
		statuses := func() []monitor.Status {
			return []monitor.Status{
				{Database: "shop", Role: "leader", Events: events.Load(), Inflight: inflight.Load(), Behind: 0.3},
				{Database: "billing"},
			}
		}
		line := &liveLine{}
		if terminal {
			line.terminal = &b
		}
		log := zerolog.New(line.above(&b))
		ctx, end := context.WithCancel(t.Context())
		stop, signalled := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			follow(ctx, stop, line, statuses, "Kafka (broker:9092)", 10*time.Second, log)
		}()
		sleep(time.Second / 2)
		for range 180 {
			events.Add(1500)
			sleep(time.Second)
		}
		log.Info().Msg("something else")
		sleep(3 * time.Minute)
		inflight.Store(10)
		signalled()
		sleep(shortStop + time.Millisecond)
		end()
		<-ended
		seen = b.String()
	})
	return seen
}

const waitsForKafka = "stopping: waiting up to 10s for Kafka (broker:9092) to acknowledge 10 events; Ctrl-C again stops immediately, and may cause duplicates"

func TestATerminalHasALiveLine(t *testing.T) {
	const line = "270,000 events, 1,500/s, 0.3 s behind, 0 in flight, 1 of 2 streaming\x1b[?7h"
	seen := followed(t, true)
	for _, part := range []string{line + eraseLine + `{"level":"info","message":"something else"}` + "\n\x1b[?7l" + line, waitsForKafka} {
		if !strings.Contains(seen, part) {
			t.Errorf("no %q in\n%q", part, seen)
		}
	}
	if !strings.HasSuffix(seen, eraseLine) {
		t.Errorf("the line stays at the end: %q", seen[len(seen)-100:])
	}
	if n := strings.Count(seen, "\n"); n != 2 {
		t.Errorf("%d lines of the log, want 2", n)
	}
}

func TestElsewhereThereIsALineForEachMinuteWithEvents(t *testing.T) {
	seen := followed(t, false)
	if n := strings.Count(seen, "published in the last minute"); n != 3 || !strings.Contains(seen, `"events":90000`) {
		t.Errorf("%d summaries of three minutes:\n%s", n, seen)
	}
	if n := strings.Count(seen, "\n"); n != 5 || !strings.Contains(seen, waitsForKafka) || strings.Contains(seen, "\x1b") {
		t.Errorf("%d lines, want 5:\n%s", n, seen)
	}
}

// Before the first session and between two of them it is not known how far behind a bridge is.
func TestTheLiveLineSaysOnlyWhatIsKnown(t *testing.T) {
	if got, want := sum([]monitor.Status{{Events: 1234, State: monitor.Waiting}}).line(0), "1,234 events, state waiting"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestTheLiveLineShowsTheLongestCatchUp(t *testing.T) {
	line := sum([]monitor.Status{
		{Role: "leader", CatchUp: &monitor.CatchUp{Active: true, Left: 2 << 30, Seconds: 19.5}},
		{Role: "leader", CatchUp: &monitor.CatchUp{Active: true, Left: 1 << 20}},
		{Role: "leader"},
	}).line(0)
	if want := ", catching up: 2.0 GiB of WAL left, about 20s"; !strings.HasSuffix(line, want) {
		t.Errorf("got %q, want it to end with %q", line, want)
	}
}

// sleep lets fake time pass.
func sleep(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}
