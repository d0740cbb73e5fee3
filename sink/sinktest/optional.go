package sinktest

import (
	"context"
	"testing"
	"time"
)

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
