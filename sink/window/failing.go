package window

import (
	"cmp"
	"slices"

	"github.com/walferry/walferry/internal/broker"
)

// Recaller is a Link that lets a person give up a message while the Sink goes on. Its Send passes a message that is GivenUp to Divert at once.
type Recaller[T any] interface {
	// Recall takes m back from Send, and reports whether it could. That fails if m is on its way to the broker, or the Link does not have it.
	// It must neither block nor call the Sink.
	Recall(m *Message[T]) bool
}

// GivenUp reports whether a person wants a dead letter in the place of m.
func (m *Message[T]) GivenUp() bool { return m.givenUp.Load() != nil }

// reportFailing tells broker.Config.Failing of m, if no older message is pending. The caller holds s.calls.
func (s *Sink[T]) reportFailing(m *Message[T], reason string) {
	if s.cfg.Failing == nil || reason == "" || !s.isOldest(m) {
		return
	}
	s.failing = m
	failure := &broker.Failure{EventRef: m.Ref, Reason: reason, Committed: m.committed}
	if link, ok := s.link.(Recaller[T]); ok && m.kept > 0 {
		failure.GiveUp = func() { s.giveUp(link, failure) }
	}
	s.cfg.Failing(failure)
}

// giveUp implements broker.Failure.GiveUp. It marks the message, and ends its wait. The Link then diverts it like any other.
func (s *Sink[T]) giveUp(link Recaller[T], failure *broker.Failure) {
	s.calls.Lock()
	defer s.calls.Unlock()
	m := s.failing
	if m == nil || m.Ref.Position != failure.Position {
		return
	}
	m.givenUp.Store(&failure.Reason)
	wasWaiting := m.pause.Stop() || link.Recall(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	if wasWaiting && s.failed == nil {
		s.answered(m)
		s.release(m)
	}
}

// reportPassed withdraws the report about m, if there is one. The caller holds s.calls.
func (s *Sink[T]) reportPassed(m *Message[T]) {
	if s.failing == m {
		s.failing = nil
		s.cfg.Failing(nil)
	}
}

func (s *Sink[T]) isOldest(m *Message[T]) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.oldest == nil && len(s.pending) > 0 {
		s.oldest = slices.MinFunc(s.pending, func(a, b *Message[T]) int { return cmp.Compare(a.number, b.number) })
	}
	return s.oldest == m
}
