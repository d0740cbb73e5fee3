package sinktest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

const (
	maxRecord   = 16 << 10
	maxBuffered = 64 << 10
	keys        = 7
	// patience is the timeout for something that must happen. moment is how long a test waits to see that something does not happen.
	patience, moment = 30 * time.Second, 200 * time.Millisecond
)

// config returns a sink configuration that routes events by aggregate type, to topics that no other test uses.
func config() sink.Config {
	return sink.Config{MaxBuffered: maxBuffered, Route: route.Config{
		Sources:        []route.Source{{Topic: route.MustTemplate(fmt.Sprintf("sinktest-%x.{aggregatetype}", time.Now().UnixNano()))}},
		PositionHeader: "walferry-position", MaxRecord: maxRecord,
	}}
}

// topicOf returns the topic of an aggregate type.
func topicOf(c sink.Config, aggregateType string) string {
	return strings.ReplaceAll(c.Route.Sources[0].Topic.Pattern(), "*", aggregateType)
}

// session publishes numbered test events through one sink, and records the outcome of each.
type session struct {
	sink.Sink
	t         *testing.T
	ends      map[int]error // the argument of each event's done callback; needs no lock, because callbacks never overlap
	calling   atomic.Bool   // a done callback is running
	accepted  atomic.Int64  // number of events that Publish has accepted
	confirmed atomic.Int64  // number of done callbacks that reported success
	observed  atomic.Int64  // number of calls to sink.Config.Observe
	slow      time.Duration // artificial delay in each done callback
}

func open(t *testing.T, d Destination, cfg sink.Config) *session {
	t.Helper()
	s := &session{t: t, ends: map[int]error{}}
	cfg.Observe = func(topic string, bytes int, latency time.Duration) {
		if topic == "" || bytes == 0 || latency < 0 {
			t.Errorf("Observe got %d bytes for topic %q after %s", bytes, topic, latency)
		}
		s.observed.Add(1)
	}
	s.Sink = d.Open(t, cfg)
	t.Cleanup(s.Close)
	return s
}

// order returns test event number i, with the aggregate type "order". Its payload is i, padded to size bytes.
func order(i, size int) *decode.Event {
	eventType := []byte("OrderPlaced")
	return &decode.Event{
		Position: event.Position{SystemID: "7000", Timeline: 1, CommitLSN: event.LSN(0x1000 + i), Index: 2}, Committed: time.Now(),
		ID: fmt.Appendf(nil, "id-%d", i), AggregateType: []byte("order"), AggregateID: fmt.Appendf(nil, "key-%d", i%keys),
		Type: eventType, Headers: []decode.Header{{Key: "type", Value: eventType}}, Payload: fmt.Appendf(nil, "%-*d", size, i),
	}
}

// publish passes ev to the sink, and records the result of its done callback in s.ends[i].
func (s *session) publish(ctx context.Context, i int, ev *decode.Event) error {
	at, id := time.Now(), string(ev.ID)
	err := s.Publish(ctx, ev, at, func(err error) {
		if !s.calling.CompareAndSwap(false, true) {
			s.t.Error("done was called while another call of it was running")
		}
		defer s.calling.Store(false)
		if s.slow > 0 {
			<-time.After(s.slow)
		}
		if before, again := s.ends[i]; again {
			s.t.Errorf("event %d: done was called with %v, and then with %v", i, before, err)
		}
		s.ends[i] = err
		if err == nil {
			if s.LastAck().Before(at) {
				s.t.Errorf("event %d was acknowledged %s before it was published", i, at.Sub(s.LastAck()))
			}
			s.confirmed.Add(1)
		} else if strings.Contains(err.Error(), id) {
			s.t.Errorf("event %d: the error shows its id: %v", i, err)
		}
	})
	for _, b := range [][]byte{ev.ID, ev.AggregateType, ev.AggregateID, ev.Type, ev.Payload} {
		for j := range b {
			b[j] = '?' // overwrite the event as a real caller would, to catch a sink that did not copy it
		}
	}
	if err == nil {
		s.accepted.Add(1)
	}
	return err
}

// mustPublish publishes the test events numbered [from, to), and fails the test on an error.
func (s *session) mustPublish(from, to int) {
	s.t.Helper()
	for i := from; i < to; i++ {
		if err := s.publish(s.t.Context(), i, order(i, 0)); err != nil {
			s.t.Fatalf("publish event %d: %v", i, err)
		}
	}
}

// mustFlush flushes the sink, and fails the test unless exactly n events have been acknowledged in total.
func (s *session) mustFlush(n int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	if err := s.Flush(ctx); err != nil {
		s.t.Fatalf("Flush: %v", err)
	}
	s.mustHaveEnded(n)
	if confirmed, observed := s.confirmed.Load(), s.observed.Load(); confirmed != int64(n) || observed != int64(n) {
		s.t.Fatalf("%d of %d events are confirmed after Flush, and %d observed", confirmed, n, observed)
	}
}

// mustHaveEnded checks that the done callback has run for exactly the first n events.
func (s *session) mustHaveEnded(n int) {
	s.t.Helper()
	for i := range n {
		if _, ok := s.ends[i]; !ok {
			s.t.Fatalf("done was not called for event %d of %d", i, n)
		}
	}
	if len(s.ends) != n {
		s.t.Fatalf("done was called for %d events, want %d", len(s.ends), n)
	}
}

// mustStore checks that stored contains the events numbered [from, to), in order apart from duplicates. It returns how often each event occurs.
func mustStore(t *testing.T, f Features, stored []route.Message, from, to int) map[int]int {
	t.Helper()
	copies, last := map[int]int{}, map[string]int{}
	for _, m := range stored {
		var i int
		if _, err := fmt.Sscan(string(m.Value), &i); err != nil {
			t.Fatalf("value %q: %v", m.Value, err)
		}
		if copies[i]++; copies[i] > 1 {
			continue
		}
		key := string(m.Key)
		if f.TotalOrder {
			key = ""
		}
		if before, ok := last[key]; ok && i < before {
			t.Errorf("event %d is stored after event %d, with key %s", i, before, m.Key)
		}
		last[key] = i
	}
	for i := from; i < to; i++ {
		if copies[i] == 0 {
			t.Errorf("event %d is not stored", i)
		}
	}
	return copies
}

// Restarter is a Destination whose server can crash. Run then tests a restart.
type Restarter interface {
	// Restart ends the server as abruptly as it can, and starts it on the same data and address. It returns when the server accepts clients.
	Restart(t *testing.T)
}

// Unbinder is a Destination where a topic may lead nowhere, such as a routing key without a queue. Run then tests that such events are not lost.
type Unbinder interface {
	// Unbind makes nobody take the events of a topic, which must still be empty, until bind is called.
	Unbind(t *testing.T, topic string) (bind func())
}

// testRestart checks that acknowledged events survive a restart of the server. Of the others, the sink stores or fails each.
func testRestart(t *testing.T, f Features, d Destination) {
	const n = 200
	cfg := config()
	s := open(t, d, cfg)
	s.mustPublish(0, 10)
	s.mustFlush(10)
	resume := d.Pause()
	s.mustPublish(10, n)
	s.FlushLinger()
	d.(Restarter).Restart(t)
	resume()
	first := s.settle(n)
	mustStore(t, f, d.Stored(t, topicOf(cfg, "order")), 0, first)
	open(t, d, cfg).resend(first, n+10)
	mustStore(t, f, d.Stored(t, topicOf(cfg, "order")), 0, n+10)
}

// testNobodyTakes checks that an event is not acknowledged while nobody takes it. The sink may wait or fail.
func testNobodyTakes(t *testing.T, f Features, d Destination) {
	const n = 3 * keys
	cfg := config()
	bind := d.(Unbinder).Unbind(t, topicOf(cfg, "order"))
	s := open(t, d, cfg)
	accepted := 0
	for accepted < n && s.publish(t.Context(), accepted, order(accepted, 0)) == nil {
		accepted++
	}
	s.FlushLinger()
	<-time.After(5 * moment)
	if confirmed := s.confirmed.Load(); confirmed != 0 {
		t.Errorf("%d events are confirmed, and nobody has taken any", confirmed)
	}
	bind()
	first := s.settle(accepted)
	open(t, d, cfg).resend(first, n)
	mustStore(t, f, d.Stored(t, topicOf(cfg, "order")), 0, n)
}

// settle waits until the first n events have ended, and closes the sink. It returns the number of the first event that has failed, or n.
func (s *session) settle(n int) (first int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 4*patience)
	defer cancel()
	err := s.Flush(ctx)
	if ctx.Err() != nil {
		s.t.Fatalf("the sink neither stores its events nor fails: %v", err)
	}
	s.Close()
	s.mustHaveEnded(n)
	for first < n && s.ends[first] == nil {
		first++
	}
	return first
}

// resend publishes the events numbered [from, to) as the first ones of a new sink, and waits for their acknowledgement.
func (s *session) resend(from, to int) {
	s.t.Helper()
	for i := from; i < to; i++ {
		if err := s.publish(s.t.Context(), i-from, order(i, 0)); err != nil {
			s.t.Fatalf("publish event %d: %v", i, err)
		}
	}
	s.mustFlush(to - from)
}
