package bridge

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// lingeringRig returns a started rig whose client knows the topic, and the count of its later produce requests. One event is acknowledged.
func lingeringRig(t *testing.T, linger time.Duration) (*rig, *atomic.Int64) {
	t.Helper()
	r := newRig(t, time.Minute, func(sender *walsender.Config, c *config.Config) {
		sender.KeepaliveAfterCommit = true
		c.Kafka.Linger = linger
	})
	r.start()
	r.commit(outboxRow(0))
	sleep(time.Second)
	r.mustHaveAcknowledged(1, "the first event of a topic")
	requests := new(atomic.Int64)
	r.kafka.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		requests.Add(1)
		return nil, nil, false
	})
	return r, requests
}

func (r *rig) mustHaveAcknowledged(want uint64, when string) {
	r.t.Helper()
	synctest.Wait() // no time passes
	if got := r.bridge.monitor.Acknowledged.Load(); got != want {
		r.t.Errorf("%s: %d events are acknowledged, want %d", when, got, want)
	}
}

func TestASteadyLoadMakesFewRequests(t *testing.T) {
	for _, test := range []struct {
		linger, wait time.Duration
		least, most  int64 // requests for 1,000 events in a second
	}{
		{0, 0, 1000, 1000},
		{20 * time.Millisecond, 5 * time.Millisecond, 195, 205},
		{80 * time.Millisecond, 20 * time.Millisecond, 50, 55},
		{time.Minute, 50 * time.Millisecond, 20, 25},
	} {
		t.Run(test.linger.String(), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r, requests := lingeringRig(t, test.linger)
				for n := 1; n <= 1000; n++ {
					sleep(time.Millisecond)
					r.commit(outboxRow(n))
				}
				sleep(test.wait)
				r.mustHaveAcknowledged(1001, "after the longest wait")
				if got := requests.Load(); got < test.least || got > test.most {
					t.Errorf("%d requests, want %d to %d", got, test.least, test.most)
				}
				sleep(time.Second)
				r.commit(outboxRow(1001), outboxRow(1002), outboxRow(1003))
				r.mustHaveAcknowledged(1004, "a transaction after a quiet time")
				if err := r.finish(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestAStopDoesNotWaitForTheNextFlush(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, _ := lingeringRig(t, time.Minute)
		for n := 1; n <= 10; n++ {
			r.commit(outboxRow(n))
			synctest.Wait()
		}
		r.mustHaveAcknowledged(5, "after a burst")
		r.stop()
		r.mustHaveAcknowledged(11, "at the stop")
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestALateEventLingersUntilTheBacklogEnds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, _ := lingeringRig(t, 20*time.Millisecond)
		r.pg.Hold(0)
		r.commit(outboxRow(1))
		r.commit(outboxRow(2))
		sleep(5 * time.Second)
		r.pg.Hold(3) // the first transaction
		r.mustHaveAcknowledged(1, "in a backlog")
		sleep(20 * time.Millisecond)
		r.mustHaveAcknowledged(2, "after the linger")
		r.pg.Release()
		sleep(time.Millisecond)
		r.mustHaveAcknowledged(3, "after the keepalive that ends the backlog")
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
}
