package sender

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
)

// givenUp counts the dead letters of a source with on_poison: halt. It is a broker.Fallbacks, and the broker.Fallback of each event.
type givenUp struct{ atomic.Int64 }

func (g *givenUp) Keep(*decode.Event) broker.Fallback                  { return g }
func (*givenUp) Close()                                                {}
func (*givenUp) Size() int                                             { return 1 }
func (*givenUp) Park(context.Context) (bool, error)                    { return false, nil }
func (*givenUp) ByRule(sink.EventError) bool                           { return false }
func (*givenUp) Refuse(context.Context, sink.EventError) (bool, error) { return false, nil }

func (g *givenUp) GiveUp(context.Context, string) (bool, error) {
	g.Add(1)
	return true, nil
}

// The first event fails at once. The decision comes after 15 s, and a second request for the event is answered after 20 s.
func TestAnEventIsGivenUpWhereverItWaits(t *testing.T) {
	blocked := Outcome{Meaning: Blocked}
	later := Outcome{Meaning: Failed, Wait: time.Hour}
	for name, test := range map[string]struct {
		first, second           Outcome
		other                   Outcome // of each later event
		moreKeys                int     // beside the two of the first three events
		requests, letters, done int64
	}{
		"in its pause":            {first: later, other: accepted, requests: 1, letters: 1, done: 3},
		"at a paused endpoint":    {first: blocked, other: Outcome{Meaning: Overloaded, Wait: time.Hour}, moreKeys: 2, requests: 1, letters: 1, done: 1},
		"in a request that fails": {first: blocked, second: later, other: accepted, requests: 2, letters: 1, done: 3},
		"in a refused request":    {first: blocked, second: Outcome{Meaning: Refused}, other: accepted, requests: 2, letters: 1, done: 3},
		"in an accepted request":  {first: blocked, second: accepted, other: accepted, requests: 2, done: 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int64
			r := newRig(t, 1, func(_ context.Context, batch []*message) []Outcome {
				switch {
				case batch[0].Data.Own > 0:
					return test.other.ForAll(1)
				case requests.Add(1) == 1:
					return test.first.ForAll(1)
				}
				<-time.After(20 * time.Second)
				return test.second.ForAll(1)
			})
			var letters givenUp
			r.Sink.(broker.Refuser).UseFallbacks(&letters)
			r.publish(t, 3+test.moreKeys, func(i int) int { return i % (2 + test.moreKeys) })
			<-time.After(15 * time.Second)
			failure := r.failing.Load()
			for range 3 { // the last call comes after the event has ended
				failure.GiveUp()
				<-time.After(3 * time.Second)
			}
			got := [...]int64{requests.Load(), letters.Load(), r.acked.Load()}
			if want := [...]int64{test.requests, test.letters, test.done}; got != want || r.Failed() != nil {
				t.Errorf("%s: got %v requests, letters and ended events, and the error %v; want %v", name, got, r.Failed(), want)
			}
		})
	}
}
