package window

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// rig is a Sink whose Link hands each message to the test.
type rig struct {
	*Sink[struct{}]
	t    *testing.T
	sent chan *Message[struct{}]

	mu      sync.Mutex
	ends    map[int]error // by event
	reasons []string
}

type link struct{ sent chan *Message[struct{}] }

func (link) Prepare(context.Context, *Message[struct{}], *decode.Event) error { return nil }
func (l link) Send(m *Message[struct{}]) error                                { l.sent <- m; return nil }
func (link) Close()                                                           {}

func newRig(t *testing.T, limits Limits) *rig {
	r := &rig{t: t, sent: make(chan *Message[struct{}], 1<<16), ends: map[int]error{}}
	routes := route.Config{Sources: []route.Source{{Topic: route.MustTemplate("t")}}, MaxRecord: 1000}
	r.Sink = New(broker.Config{
		Config:  sink.Config{Route: routes, MaxBuffered: 1 << 20},
		Waiting: func(why string) { r.reasons = append(r.reasons, why) },
	}, limits, link{r.sent})
	t.Cleanup(r.Close)
	return r
}

func (r *rig) publish(n int, key string) error {
	ev := decode.Event{ID: []byte(strconv.Itoa(n)), AggregateID: []byte(key), Payload: []byte("p")}
	return r.Publish(r.t.Context(), &ev, time.Now(), func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if _, twice := r.ends[n]; twice {
			r.t.Errorf("event %d has ended twice", n)
		}
		r.ends[n] = err
	})
}

// mustPublish publishes an event for each key, numbered from 0.
func (r *rig) mustPublish(keys ...string) {
	for n, key := range keys {
		if err := r.publish(n, key); err != nil {
			r.t.Fatal(err)
		}
	}
	synctest.Wait()
}

func TestRandomAnswersKeepTheOrderOfEachKey(t *testing.T) {
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			const events = 300
			random := rand.New(rand.NewPCG(seed, 0))
			limits := Limits{Pending: 1 + random.IntN(40), Sent: 1 + random.IntN(10), Answer: time.Hour}
			r, keys := newRig(t, limits), 1+random.IntN(20)
			go func() {
				for n := range events {
					if err := r.publish(n, strconv.Itoa(n*n%keys)); err != nil {
						if t.Context().Err() == nil { // otherwise the test has failed already
							t.Error(err)
						}
						return
					}
				}
			}()
			var out []*Message[struct{}]
			newest := map[string]int{}
			for stored := 0; stored < events; {
				<-time.After(time.Millisecond)
				for synctest.Wait(); len(r.sent) > 0; {
					out = append(out, <-r.sent)
				}
				if len(out) > limits.Sent {
					t.Fatalf("seed %d: %d messages are unanswered, the limit is %d", seed, len(out), limits.Sent)
				}
				if len(out) == 0 {
					continue
				}
				i := random.IntN(len(out))
				m := out[i]
				out = slices.Delete(out, i, i+1)
				if random.IntN(4) == 0 {
					r.Again(m, time.Duration(random.IntN(9))*time.Millisecond, fmt.Sprint("reason ", random.IntN(3)))
					continue
				}
				n, _ := strconv.Atoi(m.Ref.ID)
				if n < newest[string(m.Key)] {
					t.Fatalf("seed %d: event %d is stored after %d", seed, n, newest[string(m.Key)])
				}
				newest[string(m.Key)], stored = n, stored+1
				r.Ack(m, -1)
			}
			if err := r.Flush(t.Context()); err != nil || len(r.ends) != events || r.reasons[len(r.reasons)-1] != "" {
				t.Errorf("seed %d: got %v, %d events ended, reasons %q", seed, err, len(r.ends), r.reasons)
			}
		})
	}
}

func TestARefusalEndsWhatWaitsAndNotWhatWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, refused := newRig(t, Limits{Pending: 9, Sent: 9, Answer: time.Minute}), errors.New("no")
		r.mustPublish("a", "b", "a", "b")
		a, b := <-r.sent, <-r.sent
		r.Fail(a, refused)
		r.Ack(b, 7)
		e, ok := errors.AsType[*sink.PublishError](r.Flush(t.Context()))
		synctest.Wait()
		if !ok || e.ID != "0" || len(r.sent) > 0 || !errors.Is(r.publish(4, "c"), refused) {
			t.Fatalf("got %v, and %d more messages", e, len(r.sent))
		}
		for n := range 4 {
			if err, ended := r.ends[n]; !ended || (err == nil) != (n == 1) {
				t.Errorf("event %d: ended %v, with %v", n, ended, err)
			}
		}
	})
}

func TestAnAnswerIsOverdueOnlyWhileTheBrokerIsNotBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{Pending: 9, Sent: 9, Answer: time.Minute})
		r.mustPublish("a")
		r.Block("low on memory")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := r.Flush(ctx); r.Failed() != nil || !strings.Contains(err.Error(), "low on memory") {
			t.Fatalf("while it is blocked: got %v and %v", err, r.Failed())
		}
		r.Block("")
		start := time.Now()
		if err := r.Flush(t.Context()); !errors.Is(err, ErrUnanswered) || time.Since(start) < time.Minute {
			t.Fatalf("got %v after %v", err, time.Since(start))
		}
		r.Ack(<-r.sent, -1)
		if r.ends[0] == nil {
			t.Error("a late answer counts")
		}
	})
}
