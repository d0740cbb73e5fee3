package catchup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// MessageSource takes the place of a session's stream. If a backlog waits between two transactions, it supplies the messages of a leg instead.
// If the leg has none, the stream continues. Otherwise the stream is behind, and the session has to end: Receive fails with ErrOver.
type MessageSource struct {
	tracker  *Tracker
	source   Source
	inflight *replication.Inflight
	ctx      context.Context
	stop     context.Context

	leg      *Leg // nil while the stream is read
	began    time.Time
	tookOver bool
	unfollow func() // nil until the leg has supplied a message

	// Published has the first events of a transaction that the last session's leg has ended in. The stream repeats them.
	Published replication.Progress
	// TakingOver, if not nil, is called by Receive before the first message of a leg. From then on, another goroutine reads the stream.
	TakingOver func()
}

// Receive is Stream.Receive.
func (s *MessageSource) Receive() (*replication.Message, error) {
	if s.leg == nil && !s.begin() {
		return s.source.Stream.Receive()
	}
	if s.tookOver && s.tracker.limited.Load() && !s.inflight.InTransaction() {
		s.leg.Why = errLimit
		s.end()
		return nil, ErrOver
	}
	if s.leg.More() {
		return s.leg.Next(nil)
	}
	var interrupt <-chan struct{}
	if !s.inflight.InTransaction() {
		interrupt = s.stop.Done()
	}
	m, err := s.leg.Next(interrupt)
	switch {
	case s.ctx.Err() != nil: // that has ended the leg
		return nil, context.Cause(s.ctx)
	case s.source.Stream.Lapsed():
		return nil, fmt.Errorf("slot %q: %w", s.source.Slot, replication.ErrPaused)
	case err == nil:
		if !s.tookOver {
			s.takeOver()
		}
		s.tracker.moved(s.leg, s.position())
	case errors.Is(err, ErrOver):
		s.end()
		if !s.tookOver {
			return s.source.Stream.Receive()
		}
	}
	return m, err
}

// takeOver makes the leg the source of all further messages.
func (s *MessageSource) takeOver() {
	if s.TakingOver != nil {
		s.TakingOver()
	}
	s.tookOver = true
	s.unfollow = follow(s.ctx, s.source.Stream, s.tracker.limited.Load, s.inflight.Flushed)
}

// position returns the LSN before which all transactions were received.
func (s *MessageSource) position() event.LSN { return s.inflight.Submitted().Flushed }

// begin starts a leg if one is due.
func (s *MessageSource) begin() bool {
	if s.inflight.InTransaction() || !s.tracker.due(s.position()) {
		return false
	}
	s.source.From, s.began = s.position(), time.Now()
	s.source.Left, s.source.Wasted = s.tracker.left(s.source.From), s.tracker.wasted.Load()
	s.leg = s.tracker.Begin(s.ctx, s.source)
	s.tracker.leg.Store(s.leg)
	return true
}

// end closes a leg that is over, and tells the tracker.
func (s *MessageSource) end() {
	l := s.leg
	s.Close()
	why := l.Refusal()
	if (errors.Is(l.Why, errLegTime) || errors.Is(l.Why, errSlow)) && l.waited < time.Since(s.began)/5 {
		why = errors.New("publishing is the limit, and not Postgres")
	}
	if s.inflight.InTransaction() {
		s.tracker.cut = s.inflight
	}
	if s.tookOver {
		s.tracker.wasted.Store(0)
	} else {
		s.tracker.wasted.Add(l.scouted.Load())
	}
	s.tracker.ended(s.position(), s.tookOver, why)
}

// More is Stream.More.
func (s *MessageSource) More() bool {
	if s.leg == nil {
		return s.source.Stream.More() && (s.inflight.InTransaction() || !s.tracker.due(s.position()))
	}
	return s.leg.More()
}

// MaxReadDelay is Stream.MaxReadDelay. A leg is a backlog, in which batches may linger.
func (s *MessageSource) MaxReadDelay() time.Duration {
	if s.leg == nil {
		return s.source.Stream.MaxReadDelay()
	}
	return time.Hour
}

// Close ends the readers.
func (s *MessageSource) Close() {
	if s.leg != nil {
		if s.tookOver {
			s.unfollow()
		}
		s.leg.Close()
		s.tracker.closed(s.leg.spilled.Load())
		s.leg = nil
	}
}
