package consume

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/subscribe"
)

// A record that waits for its delay holds no worker, is not committed, and is handled on time.
func TestRetryWaitsForItsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Int64
		c := begin(t, Config{Concurrency: 1, RetryDelays: []time.Duration{time.Hour}}, func(context.Context, *kgo.Record) error { handled.Add(1); return nil })
		retries := place{"group.retry.1", 0}
		c.assigned.assign(t.Context(), retries, mark{offset: -1})
		c.assigned.receive(retries, []*kgo.Record{{Topic: retries.topic, Timestamp: time.Now().Add(-time.Minute)}})
		c.assigned.receive(orders, records(0, 10))
		for want, after := range []time.Duration{59 * time.Minute, 2 * time.Millisecond} {
			<-time.After(after)
			committed := c.assigned.commits([]place{retries}, metadataLimit)[retries].offset
			if retried := handled.Load() - 10; retried != int64(want) || committed != int64(want) {
				t.Errorf("%d retried and %d committed, want %d", retried, committed, want)
			}
		}
	})
}

func TestWithInboxNeedsAnID(t *testing.T) {
	if err := WithInbox[any](nil, nil)(t.Context(), &kgo.Record{}); !subscribe.IsPermanent(err) {
		t.Errorf("got %v, want a permanent error", err)
	}
}

func TestMarksOnNil(t *testing.T) {
	if subscribe.Permanent(nil) != nil || subscribe.RetryAfter(time.Second, nil).Error() == "" {
		t.Error("want Permanent(nil) to be nil, and RetryAfter(nil) an error with a text")
	}
}
