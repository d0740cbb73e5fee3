package sender

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

type (
	message = Message[int] // with the number of its event
	send    = func(context.Context, []*message) []Outcome
)

var accepted = Outcome{Meaning: Accepted}

// rig is a sink with one endpoint, which has the defaults of a webhook.
type rig struct {
	sink.Sink
	acked    atomic.Int64
	draining atomic.Bool
	failing  atomic.Pointer[broker.Failure]
}

func newRig(t *testing.T, batch int, send send) *rig {
	r := &rig{}
	routes := route.Config{Sources: []route.Source{{Topic: route.MustTemplate("t")}}, MaxRecord: 1000}
	cfg := broker.Config{Config: sink.Config{Route: routes, MaxBuffered: 1 << 20}, Draining: r.draining.Load, Failing: r.failing.Store}
	var err error
	r.Sink, err = Open(t.Context(), cfg, Destination[int]{
		Endpoints:  []Endpoint[int]{{Concurrency: 32, Batch: batch, BatchBytes: 1000, Timeout: 30 * time.Second, Send: send}},
		MaxRecords: maxPending,
		Prepare: func(m *message, ev *decode.Event) (size int, err error) {
			m.Data.Own, err = strconv.Atoi(string(ev.ID))
			return 1, err
		},
		Close: func() {},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

// publish publishes n events in the background, until the test ends.
func (r *rig) publish(t *testing.T, n int, key func(int) int) {
	go func() {
		for i := range n {
			ev := decode.Event{ID: []byte(strconv.Itoa(i)), AggregateID: []byte(strconv.Itoa(key(i))), Payload: []byte("p")}
			ev.Position.Index = uint64(i)
			done := func(err error) {
				if err == nil {
					r.acked.Add(1)
				}
			}
			if r.Publish(t.Context(), &ev, time.Now(), done) != nil {
				return
			}
		}
	}()
}

func unique(i int) int { return i }

// server is a model of a receiver with a fixed number of workers. It handles a request even after the client has left.
type server struct {
	mu      sync.Mutex
	each    time.Duration
	free    []time.Time // when each worker has finished what it has got
	handled int
}

func (s *server) send(ctx context.Context, _ []*message) []Outcome {
	s.mu.Lock()
	begins := time.Now()
	if s.free[0].After(begins) {
		begins = s.free[0]
	}
	ends := begins.Add(s.each)
	s.free = append(s.free[1:], ends)
	s.handled++
	s.mu.Unlock()
	select {
	case <-time.After(time.Until(ends)):
		return accepted.ForAll(1)
	case <-ctx.Done():
		return Outcome{Meaning: TimedOut}.ForAll(1)
	}
}

// change sets the time for a request, and returns the number of requests so far.
func (s *server) change(each time.Duration) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.each = each
	return s.handled
}

func TestAReceiverGetsWhatItCanHandle(t *testing.T) {
	const settle, measure = 10 * time.Minute, 10 * time.Minute
	for _, workers := range []int{1, 4, 32} {
		slowest := 14.0 // with more than half of the timeout, no second request can wait for a worker
		if workers == 32 {
			slowest = 25
		}
		for _, times := range [][2]float64{{1.2, 1.2}, {5, 5}, {slowest, slowest}, {0.5, 5}, {40, 1.2}, {1, slowest}} { // in the first minute, and later
			t.Run(fmt.Sprintf("%d workers, %v s", workers, times), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					before := time.Duration(times[0] * float64(time.Second))
					each := time.Duration(times[1] * float64(time.Second))
					s := &server{each: before, free: make([]time.Time, workers)}
					r := newRig(t, 1, s.send)
					r.publish(t, 1<<30, unique)
					<-time.After(time.Minute)
					s.change(each)
					<-time.After(max(settle, 100*each)) // the receiver first handles the requests that have timed out
					handled := -s.change(each)
					acked := -r.acked.Load()
					<-time.After(measure)
					handled += s.change(each)
					acked += r.acked.Load()
					share := float64(acked) / (float64(workers) * float64(measure/each))
					duplicates := 1 - float64(acked)/float64(handled)
					if share < 0.9 || duplicates > 0.05 {
						t.Errorf("got %.2f of its capacity, and %.2f duplicates", share, duplicates)
					}
				})
			})
		}
	}
}

func TestEventsThatHangDoNotStarveTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(ctx context.Context, batch []*message) []Outcome {
			if batch[0].Data.Own < 5 {
				<-ctx.Done()
				return Outcome{Meaning: TimedOut}.ForAll(1)
			}
			<-time.After(10 * time.Millisecond)
			return accepted.ForAll(1)
		})
		r.publish(t, 1005, unique)
		<-time.After(10 * time.Minute)
		if got := r.acked.Load(); got != 1000 {
			t.Errorf("got %d events, want 1000", got)
		}
	})
}

func TestAKeyThatAlwaysFailsDoesNotSlowTheOthers(t *testing.T) {
	for _, o := range []Outcome{{Meaning: Failed}, badGateway, throttled, timedOut} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, func(_ context.Context, batch []*message) []Outcome {
				<-time.After(time.Second)
				if batch[0].Data.Own == 0 {
					return o.ForAll(1)
				}
				return accepted.ForAll(1)
			})
			r.publish(t, 3000, unique)
			<-time.After(105 * time.Second)
			if got := r.acked.Load(); got != 2999 {
				t.Errorf("%+v: got %d events, want 2999", o, got)
			}
		})
	}
}

// A receiver limits each account, and the first events belong to one that is over its limit.
func TestAWaitDelaysOnlyItsEvents(t *testing.T) {
	for _, test := range []struct {
		limited  int
		interval time.Duration // between two events
	}{{1, 50 * ms}, {1, 47 * time.Second}, {4, 700 * ms}} {
		synctest.Test(t, func(t *testing.T) {
			const events = 1000
			start := time.Now()
			var late atomic.Int64
			r := newRig(t, 1, func(_ context.Context, batch []*message) []Outcome {
				n := batch[0].Data.Own
				if n%2 == 0 && n/2 < test.limited {
					o := throttled
					o.Wait = 10*time.Second - time.Since(start)%(10*time.Second)
					return o.ForAll(1)
				}
				if time.Since(start) > time.Duration(n+1)*test.interval+time.Second {
					late.Add(1)
				}
				return accepted.ForAll(1)
			})
			r.publish(t, events, func(i int) int {
				<-time.After(test.interval)
				return i
			})
			<-time.After((events + 2) * test.interval)
			if got := int(r.acked.Load()); got != events-test.limited || late.Load() > 0 {
				t.Errorf("%+v: got %d events, of which %d were late", test, got, late.Load())
			}
		})
	}
}

// Other events pass between the first attempts of three limited keys, but later too rarely to come between their retries.
func TestLimitedKeysDoNotPauseAQuietEndpoint(t *testing.T) {
	for _, interval := range []time.Duration{13 * time.Second, 307 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const limited, events = 3, 30
			var published [events]time.Time
			r := newRig(t, 1, func(_ context.Context, batch []*message) []Outcome {
				n := batch[0].Data.Own
				if n%2 == 0 && n/2 < limited {
					o := throttled
					o.Wait = 10 * time.Second
					return o.ForAll(1)
				}
				if waited := time.Since(published[n]); waited > 0 {
					t.Errorf("one event in %v: event %d has waited for %v", interval, n, waited)
				}
				return accepted.ForAll(1)
			})
			r.publish(t, events, func(i int) int {
				if i < 2*limited {
					<-time.After(600 * ms)
				} else {
					<-time.After(interval)
				}
				published[i] = time.Now()
				return i
			})
			<-time.After(events * interval)
			if got := r.acked.Load(); got != events-limited {
				t.Errorf("got %d events, want %d", got, events-limited)
			}
		})
	}
}

// A token bucket always names the same time, so some requests pass while others wait.
func TestOneLimitWithAFixedWaitPausesTheEndpoint(t *testing.T) {
	for _, rate := range []float64{1, 20, 100} { // requests in a second
		synctest.Test(t, func(t *testing.T) {
			const wait, waits = 10 * time.Second, 60
			var mu sync.Mutex
			var refused atomic.Int64
			tokens := rate
			filled := time.Now()
			r := newRig(t, 1, func(_ context.Context, batch []*message) []Outcome {
				<-time.After(time.Duration(10+batch[0].Data.Own%23) * ms)
				mu.Lock()
				defer mu.Unlock()
				tokens = min(tokens+rate*time.Since(filled).Seconds(), rate)
				filled = time.Now()
				if tokens >= 1 {
					tokens--
					return accepted.ForAll(1)
				}
				refused.Add(1)
				o := throttled
				o.Wait = wait
				return o.ForAll(1)
			})
			r.publish(t, 1<<30, unique)
			<-time.After(waits * wait)
			t.Logf("rate %v: %d accepted, %d refused", rate, r.acked.Load(), refused.Load())
			if refused.Load() > waits*32 {
				t.Error("want at most one round of refused requests for each wait")
			}
		})
	}
}

func TestOneLimitForAllEventsPausesTheEndpoint(t *testing.T) {
	const period, periods = time.Minute, 600
	for _, batch := range []int{1, 10} {
		for _, quota := range []int64{0, 1, 4} { // requests in a period
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var requests [periods]atomic.Int64
				r := newRig(t, batch, func(_ context.Context, batch []*message) []Outcome {
					<-time.After(10 * ms)
					o := accepted
					if requests[time.Since(start)/period].Add(1) > quota {
						o = throttled
						o.Wait = period - time.Since(start)%period
					}
					return o.ForAll(len(batch))
				})
				r.publish(t, 1<<30, unique)
				<-time.After(periods*period - time.Second)
				for i := range requests {
					if got := requests[i].Load(); got < quota || got > quota+32 {
						t.Fatalf("batch %d, period %d: got %d requests, want %d and at most one round more", batch, i, got, quota)
					}
				}
			})
		}
	}
}

// Some entries of a request fail, as with SQS. A drain begins at a random time, and must not keep any event from being sent.
func TestRandomOutcomesKeepTheOrderOfEachKey(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			const events = 500
			var mu sync.Mutex
			random := rand.New(rand.NewPCG(seed, 0))
			keys := 1 + random.IntN(40)
			drainAfter := time.Duration(random.IntN(5000)) * time.Millisecond
			stored := make([]int, keys) // how many events of each key
			r := newRig(t, 1+random.IntN(10), func(_ context.Context, batch []*message) (outcomes []Outcome) {
				<-time.After(10 * time.Millisecond)
				mu.Lock()
				defer mu.Unlock()
				for _, m := range batch {
					o := Outcome{Meaning: []Meaning{Failed, Overloaded, Blocked, TimedOut, Accepted}[min(random.IntN(30), 4)], Particular: true}
					if n := m.Data.Own; n/keys != stored[n%keys] {
						t.Errorf("seed %d: event %d is sent after %d of its key", seed, n, stored[n%keys])
					} else if o.Meaning == Accepted {
						stored[n%keys]++
					}
					outcomes = append(outcomes, o)
				}
				return outcomes
			})
			r.publish(t, events, func(i int) int { return i % keys })
			<-time.After(drainAfter)
			r.draining.Store(true)
			<-time.After(time.Hour)
			if got := r.acked.Load(); got != events {
				t.Errorf("seed %d: got %d events, want %d", seed, got, events)
			}
		})
	}
}

func TestAMissingOutcomeDeliversNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(context.Context, []*message) []Outcome { return nil })
		r.publish(t, 1, unique)
		synctest.Wait()
		if r.Failed() == nil || r.acked.Load() > 0 {
			t.Errorf("got %v and %d acknowledgements", r.Failed(), r.acked.Load())
		}
	})
}
