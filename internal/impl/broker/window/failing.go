package window

import (
	"cmp"
	"slices"

	"github.com/walferry/walferry/internal/broker"
)

// reportFailing tells broker.Config.Failing of m, if no older message is pending. The caller holds s.calls.
func (s *Sink[T]) reportFailing(m *Message[T], reason string) {
	if s.cfg.Failing == nil || reason == "" || !s.isOldest(m) {
		return
	}
	s.failing = m
	s.cfg.Failing(&broker.Failure{EventRef: m.Ref, Reason: reason, Committed: m.committed})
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
