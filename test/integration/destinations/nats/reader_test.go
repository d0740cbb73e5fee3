package nats

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/broker"
)

func TestReadingFromATime(t *testing.T) {
	t.Parallel()
	const n = 5000 // more than one page
	w, between := shared(t), new(wire)
	stream := w.stream(nil)
	s := open(t, w.broker(), w.config())
	for i := range n {
		s.send(order(fmt.Sprint(i%500), i))
	}
	invoice := order("a", n)
	invoice.AggregateType = []byte("invoice")
	s.flush().send(invoice).flush()
	b, requests := w.broker(), 0
	b.Dial, between.up = between.dial, func(frame []byte, _ func()) bool {
		requests += bytes.Count(frame, []byte("PUB $JS.API."))
		return true
	}
	r, err := b.NewReader(t.Context(), broker.Patience{})
	must(t, err)
	defer r.Close()
	for _, first := range []uint64{1, 4, 3000, n + 1} {
		m, err := stream.GetMsg(t.Context(), first)
		must(t, err)
		next := int64(first)
		must(t, r.Read(t.Context(), broker.Range{Topics: []string{w.name + ".order"}, Since: m.Time}, func(s *broker.Stored) error {
			if s.Offset != next {
				return fmt.Errorf("from %d on: got %d, want %d", first, s.Offset, next)
			}
			next++
			return nil
		}))
		if next != n+1 {
			t.Errorf("from %d on: it has ended before %d", first, next)
		}
	}
	must(t, r.Read(t.Context(), broker.Range{Topics: []string{w.name + ".order"}, Since: time.Now().Add(time.Hour)}, func(s *broker.Stored) error {
		return fmt.Errorf("got %d from the future", s.Offset)
	}))
	between.set(func() {
		if requests > n/10 {
			t.Errorf("it has made %d requests", requests)
		}
	})
}
