package window

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink"
)

// Refuser is a Sink whose Link sets Message.Refusable, and calls Divert. It implements broker.Refuser.
type Refuser[T any] struct{ *Sink[T] }

// UseFallbacks implements broker.Refuser.
func (r Refuser[T]) UseFallbacks(f broker.Fallbacks) { r.fallbacks = f }

// MakesLetters reports whether a message that is Refusable can become a dead letter.
func (s *Sink[T]) MakesLetters() bool { return s.fallbacks != nil }

// HasFallback reports whether m carries the dead letter that it may become.
func (m *Message[T]) HasFallback() bool { return m.fallback != nil }

// DivertsByRule reports whether Divert would make a dead letter of m although no person has decided so.
func (m *Message[T]) DivertsByRule(cause sink.EventError) bool {
	return m.fallback != nil && m.fallback.ByRule(cause)
}

// Divert ends m with its dead letter, if it may become one for that cause. Without a cause it does so if m is given up or its key is parked,
// so a Link calls it before it sends m. If no letter is stored, the Link still has to answer m.
func (s *Sink[T]) Divert(ctx context.Context, m *Message[T], cause sink.EventError) (stored bool, err error) {
	switch {
	case m.fallback == nil:
	case m.GivenUp():
		stored, err = m.fallback.GiveUp(ctx, *m.givenUp.Load())
	case cause == nil:
		stored, err = m.fallback.Park(ctx)
	default:
		stored, err = m.fallback.Refuse(ctx, cause)
	}
	if stored {
		s.replace(m)
	}
	return stored, err
}

// replace ends m as done. Unlike Ack, it does not count m as published.
func (s *Sink[T]) replace(m *Message[T]) {
	s.mu.Lock()
	s.open++ // nobody waits for m, so Flush must wait for its callback
	s.mu.Unlock()
	s.lastAck.Store(int64(time.Since(s.began)))
	s.Drop(m, nil)
	s.mu.Lock()
	s.open--
	s.mu.Unlock()
	wait.Wake(s.progress)
}

// try sends a message that is a Trial, and returns its result.
func (s *Sink[T]) try(ctx context.Context, m *Message[T]) error {
	done := m.done
	result := make(chan error, 1)
	m.done = func(err error) {
		if err == nil {
			done(nil)
		}
		result <- err
	}
	if err := s.enter(ctx, m); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { s.Abort(context.Cause(ctx)) })()
	return <-result
}
