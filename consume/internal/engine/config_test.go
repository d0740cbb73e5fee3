package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/subscribe"
)

// The package consume tests the engine as a whole, in fake time, and test/services on each broker.

// One function decides where a failed record goes. By default it goes nowhere, so an outage makes no dead letters.
func TestDestinationsOfFailures(t *testing.T) {
	plain := errors.New("failed")
	topics := []string{"group.retry.1", "group.retry.2"}
	for i, test := range []struct {
		cfg            subscribe.Config
		retries        []string
		tier, attempts int
		err            error
		want           string
	}{
		{subscribe.Config{}, nil, 0, 1000, subscribe.Permanent(plain), ""},
		{subscribe.Config{DeadLetters: "dead"}, nil, 0, 1000, plain, ""},
		{subscribe.Config{DeadLetters: "dead", Attempts: 3}, nil, 0, 2, plain, ""},
		{subscribe.Config{DeadLetters: "dead", Attempts: 3}, nil, 0, 3, plain, "dead"},
		{subscribe.Config{}, topics, 0, 1, plain, "group.retry.1"},
		{subscribe.Config{Attempts: 3}, topics, 0, 2, plain, ""},
		{subscribe.Config{Attempts: 3}, topics, 1, 2, plain, "group.retry.2"},
		{subscribe.Config{}, topics, 2, 3, plain, ""},
		{subscribe.Config{DeadLetters: "dead"}, topics, 2, 3, plain, "dead"},
		{subscribe.Config{DeadLetters: "dead"}, topics, 0, 1, subscribe.Permanent(plain), "dead"},
	} {
		cfg := Config{Config: test.cfg, RetryTopics: test.retries}
		cfg.Group, cfg.Topics = "group", []string{"orders"}
		if err := cfg.Complete(true); err != nil {
			t.Fatal(err)
		}
		if got := cfg.destination(test.tier, test.attempts, test.err); got != test.want {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}

func TestBackoff(t *testing.T) {
	cfg := Config{Config: subscribe.Config{MinBackoff: 100 * time.Millisecond, MaxBackoff: time.Second}}
	for failures, want := range map[int]time.Duration{1: 100, 2: 200, 3: 400, 4: 800, 5: 1000, 1000: 1000} {
		if got := cfg.backoff(failures); got != want*time.Millisecond {
			t.Errorf("after %d failures %v, want %d ms", failures, got, want)
		}
	}
	if got := cfg.delay(&setback{err: fmt.Errorf("wrapped: %w", subscribe.RetryAfter(time.Hour, errors.New("")))}); got != time.Hour {
		t.Errorf("RetryAfter: %v", got)
	}
}

func TestJitter(t *testing.T) {
	cfg := Config{Config: subscribe.Config{MinBackoff: time.Second, MaxBackoff: time.Minute}}
	for s, want := range map[setback]time.Duration{{failures: 1}: time.Second, {failures: 99}: time.Minute, {stalls: 99}: longestStall} {
		seen := map[time.Duration]bool{}
		for range 100 {
			d := cfg.delay(&s)
			seen[d] = true
			if (d-want).Abs() > want/4 || d > cfg.MaxBackoff {
				t.Errorf("%+v: got %v, want about %v", s, d, want)
			}
		}
		if len(seen) < 90 {
			t.Errorf("%+v: got %d different pauses of 100", s, len(seen))
		}
	}
}

func TestRepeatedLinesAreSummedUp(t *testing.T) {
	var log strings.Builder
	j := Journal{log: slog.New(slog.NewTextHandler(&log, nil)), lines: map[string]*line{}}
	for range 2 {
		for range 1000 {
			j.Event(t.Context(), slog.LevelWarn, "failed")
		}
		j.Flush(t.Context(), 0)
	}
	if got := log.String(); strings.Count(got, "\n") != logBurst+2 || !strings.Contains(got, "times=990") || !strings.Contains(got, "times=1000") {
		t.Errorf("got\n%swant ten lines and two sums", got)
	}
}
