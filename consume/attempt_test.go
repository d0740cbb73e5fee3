package consume

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// One function decides where a failed record goes. By default it goes nowhere, so an outage makes no dead letters.
func TestDestinationsOfFailures(t *testing.T) {
	plain := errors.New("failed")
	delays := []time.Duration{time.Second, time.Minute}
	for i, test := range []struct {
		cfg            Config
		tier, attempts int
		err            error
		want           string
	}{
		{Config{}, 0, 1000, Permanent(plain), ""},
		{Config{DeadLetters: "dead"}, 0, 1000, plain, ""},
		{Config{DeadLetters: "dead", Attempts: 3}, 0, 2, plain, ""},
		{Config{DeadLetters: "dead", Attempts: 3}, 0, 3, plain, "dead"},
		{Config{RetryDelays: delays}, 0, 1, plain, "group.retry.1"},
		{Config{RetryDelays: delays, Attempts: 3}, 0, 2, plain, ""},
		{Config{RetryDelays: delays, Attempts: 3}, 1, 2, plain, "group.retry.2"},
		{Config{RetryDelays: delays}, 2, 3, plain, ""},
		{Config{RetryDelays: delays, DeadLetters: "dead"}, 2, 3, plain, "dead"},
		{Config{RetryDelays: delays, DeadLetters: "dead"}, 0, 1, Permanent(plain), "dead"},
	} {
		c := begin(t, test.cfg, func(context.Context, *kgo.Record) error { return nil })
		if got := c.cfg.destination(test.tier, test.attempts, test.err); got != test.want {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}

// A record that waits for its delay holds no worker, is not committed, and is handled on time.
func TestRetryWaitsForItsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Int64
		c := begin(t, Config{Concurrency: 1, RetryDelays: []time.Duration{time.Hour}}, func(context.Context, *kgo.Record) error { handled.Add(1); return nil })
		retries := place{"group.retry.1", 0}
		c.engine.assign(t.Context(), retries, decodeProgress(-1, ""))
		c.engine.receive(retries, []*kgo.Record{{Topic: retries.topic, Timestamp: time.Now().Add(-time.Minute)}})
		c.engine.receive(orders, records(0, 10))
		for want, after := range []time.Duration{59 * time.Minute, 2 * time.Millisecond} {
			<-time.After(after)
			committed := c.engine.commits([]place{retries}, metadataLimit)[retries].offset
			if retried := handled.Load() - 10; retried != int64(want) || committed != int64(want) {
				t.Errorf("%d retried and %d committed, want %d", retried, committed, want)
			}
		}
	})
}

func TestWithInboxNeedsAnID(t *testing.T) {
	var permanent permanentError
	if err := WithInbox[any](nil, nil)(t.Context(), &kgo.Record{}); !errors.As(err, &permanent) {
		t.Errorf("got %v, want a permanent error", err)
	}
}

func TestMarksOnNil(t *testing.T) {
	if Permanent(nil) != nil || RetryAfter(time.Second, nil).Error() == "" {
		t.Error("want Permanent(nil) to be nil, and RetryAfter(nil) an error with a text")
	}
}
