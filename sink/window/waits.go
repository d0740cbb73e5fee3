package window

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// waits are the reasons why the broker does not take messages.
type waits struct {
	blocked   string         // for all messages
	unblocked time.Time      // when that ended
	refused   map[string]int // how many messages have each reason
	told      string         // the last argument of broker.Config.Waiting
}

// refuse replaces the reason of a message.
func (w *waits) refuse(reason *string, why string) {
	if *reason == why {
		return
	}
	if w.refused == nil {
		w.refused = map[string]int{}
	}
	if w.refused[*reason]--; w.refused[*reason] <= 0 {
		delete(w.refused, *reason)
	}
	*reason = why
	if why != "" {
		w.refused[why]++
	}
}

// reason returns one of the reasons, and the same one while it holds.
func (w *waits) reason() string {
	switch {
	case w.blocked != "" || len(w.refused) == 0:
		return w.blocked
	case w.refused[w.told] > 0:
		return w.told
	}
	for why := range w.refused { // not the first in any order: thousands of topics may lose their reasons in that order, and each would be logged
		return why
	}
	return ""
}

// Block reports why the broker takes no message for now, or with "" that it does again. Meanwhile no answer is overdue.
func (s *Sink[T]) Block(why string) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if s.failed == nil {
		s.waits.blocked, s.waits.unblocked = why, time.Now()
	}
	s.mu.Unlock()
	s.tell()
}

// tell reports a change of the reason. The caller holds s.calls, without which s.waits does not change.
func (s *Sink[T]) tell() {
	why := s.waits.reason()
	if why == s.waits.told {
		return
	}
	s.mu.Lock()
	s.waits.told = why
	s.mu.Unlock()
	if s.cfg.Waiting != nil {
		s.cfg.Waiting(why)
	}
}

// interrupted returns the error of a wait that ctx has ended.
func (s *Sink[T]) interrupted(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waits.told == "" {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w: %s", context.Cause(ctx), s.waits.told)
}

// watch fails the Sink when an answer is overdue.
func (s *Sink[T]) watch() {
	ticker := time.NewTicker(s.limits.Answer / 4)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.closing:
			return
		}
		if s.overdue(time.Now().Add(-s.limits.Answer)) {
			s.Abort(fmt.Errorf("%w for %v", ErrUnanswered, s.limits.Answer))
		}
	}
}

func (s *Sink[T]) overdue(before time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waits.blocked == "" && s.waits.unblocked.Before(before) &&
		slices.ContainsFunc(s.pending, func(m *Message[T]) bool { return !m.sent.IsZero() && m.sent.Before(before) })
}
