package window

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
)

// chaos answers the messages of a rig at random, and keeps its own account of them.
type chaos struct {
	*rig
	random  *rand.Rand
	keys    []string // by event
	out     []*Message[struct{}]
	acked   map[int]bool
	dropped map[int]bool
	failed  bool // the sink must send nothing more
	aborted bool // and ignore all answers
}

var errAnswer = errors.New("no")

// collect takes the messages that were sent.
func (c *chaos) collect(seed uint64) {
	<-time.After(time.Millisecond)
	for synctest.Wait(); len(c.sent) > 0; {
		m := <-c.sent
		n, _ := strconv.Atoi(m.Ref.ID)
		if c.failed {
			c.t.Fatalf("seed %d: event %d is sent after a failure", seed, n)
		}
		for earlier := range n {
			if c.keys[earlier] == c.keys[n] && !c.acked[earlier] && !c.dropped[earlier] {
				c.t.Fatalf("seed %d: event %d is sent before event %d has ended", seed, n, earlier)
			}
		}
		c.out = append(c.out, m)
	}
}

// answer answers one message.
func (c *chaos) answer() {
	i := c.random.IntN(len(c.out))
	m := c.out[i]
	c.out = slices.Delete(c.out, i, i+1)
	n, _ := strconv.Atoi(m.Ref.ID)
	switch chance := c.random.IntN(60); {
	case chance == 0:
		c.failed, c.aborted = true, true
		c.Abort(errAnswer)
	case chance < 3:
		c.failed = true
		c.Fail(m, errAnswer)
	case chance < 6:
		c.dropped[n] = true
		c.Drop(m, errAnswer)
	case chance < 20:
		c.Again(m, time.Duration(c.random.IntN(4))*900*time.Microsecond, "full")
	default:
		c.acked[n] = !c.aborted
		c.Ack(m, -1)
	}
}

// The rig fails if an event ends twice.
func TestEachEventEndsOnceAndSucceedsOnlyByItsAcknowledgement(t *testing.T) {
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			c := &chaos{rig: newRig(t, Limits{Pending: 99, Sent: 1 + random.IntN(8), Answer: time.Hour}), random: random, acked: map[int]bool{}, dropped: map[int]bool{}}
			for range 20 {
				c.keys = append(c.keys, strconv.Itoa(random.IntN(5)))
			}
			c.mustPublish(c.keys...)
			for range 150 {
				c.collect(seed)
				if len(c.out) > 0 {
					c.answer()
				}
			}
			if len(c.ends) != len(c.keys) {
				t.Fatalf("seed %d: %d of %d events have ended", seed, len(c.ends), len(c.keys))
			}
			for n, err := range c.ends {
				if (err == nil) != c.acked[n] {
					t.Errorf("seed %d: event %d has ended with %v, and is acknowledged: %t", seed, n, err, c.acked[n])
				}
			}
			if err := c.Flush(t.Context()); (err != nil) != c.failed {
				t.Errorf("seed %d: Flush returns %v, and the sink has failed: %t", seed, err, c.failed)
			}
		})
	}
}

func TestPublishWaitsForRoom(t *testing.T) {
	for name, pending := range map[string]int{"messages": 2, "bytes": 99} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, Limits{Pending: pending, Sent: 99, Answer: time.Hour})
			r.mustPublish("a", "b")
			if name == "bytes" {
				r.cfg.MaxBuffered = r.bytes
			}
			published := make(chan error, 1)
			go func() { published <- r.publish(2, "c") }()
			synctest.Wait()
			if len(published) > 0 {
				t.Fatalf("the limit of %s does not hold", name)
			}
			r.Ack(<-r.sent, -1)
			if err := <-published; err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCloseEndsAllEventsWithAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{Pending: 9, Sent: 9, Answer: time.Minute})
		r.mustPublish("a", "a", "b")
		r.Again(<-r.sent, time.Second, "full")
		r.Close()
		for n := range 3 {
			if !errors.Is(r.ends[n], errClosed) {
				t.Errorf("event %d has ended with %v, want %v", n, r.ends[n], errClosed)
			}
		}
	})
}

func TestAnOverdueAnswerIsWorthANewSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{Pending: 9, Sent: 9, Answer: time.Minute})
		r.mustPublish("a")
		err := r.Flush(t.Context())
		if class, _, _ := broker.Classify(err); class != sink.Retry {
			t.Errorf("got the class %q for %v, want %q", class, err, sink.Retry)
		}
	})
}
