package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// ticks pace the two loops of a session that look for progress. Whatever gives them work calls wake.
type ticks struct{ feedback, keeper wait.Ticker }

func (t *ticks) wake() {
	t.feedback.Wake()
	t.keeper.Wake()
}

// receive returns the next message. Even a keepalive is work: it may be progress, or ask for a reply.
func (s *session) receive(ctx context.Context) (*replication.Message, error) {
	m, err := s.mode.receive(ctx)
	s.ticks.wake()
	return m, err
}

// noteConnected implements replication.Watch.Connected.
func (s *session) noteConnected(yes bool) {
	s.disconnected.Store(!yes)
	s.ticks.wake()
}

// isBusy reports whether the loops have work although no message arrives.
func (s *session) isBusy() bool {
	shortInterval := s.outlet.DB.Store != nil && s.outlet.DB.Checkpoint.Interval < time.Second // idle ticks are too coarse for it
	return s.inflight.Pending() > 0 || s.hurries() || shortInterval
}
