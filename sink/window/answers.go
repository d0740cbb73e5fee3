package window

import (
	"cmp"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink"
)

// maxKept is the size of the largest buffer that is reused. Otherwise each message could come to hold a buffer of the largest size.
const maxKept = 2 << 10

// A message may be sent quietTries times without a reason. Then the Sink gives one itself, and pauses for at least leastPause.
const (
	quietTries = 8
	leastPause = 100 * time.Millisecond
)

// Ack reports that the broker has stored m, at an offset or at -1.
func (s *Sink[T]) Ack(m *Message[T], offset int64) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if m.index < 0 {
		s.mu.Unlock()
		return
	}
	s.pass(m)
	s.mu.Unlock()

	s.reportPassed(m)
	s.lastAck.Store(int64(time.Since(s.began)))
	if s.cfg.Observe != nil {
		s.cfg.Observe(m.Topic, m.size, s.LastAck().Sub(m.at))
	}
	if s.cfg.Acked != nil {
		s.cfg.Acked(broker.Receipt{ID: m.Ref.ID, Topic: m.Topic, Partition: -1, Offset: offset})
	}
	m.done(nil)
	s.tell()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.open, s.bytes, m.next, m.done = s.open-1, s.bytes-m.size, nil, nil
	if cap(m.Buffer) <= maxKept {
		s.free = append(s.free, m)
	}
	wait.Wake(s.progress)
}

// BetweenCallbacks implements broker.Serializer.
func (s *Sink[T]) BetweenCallbacks(do func()) {
	s.calls.Lock()
	defer s.calls.Unlock()
	do()
}

// Again has m sent once more after a pause. Later messages of its key wait. why, if not empty, says what must change for the broker to take it.
// It is also the reason of the dead letter, if a person gives m up.
func (s *Sink[T]) Again(m *Message[T], pause time.Duration, why string) {
	if why == "" && m.Tries > quietTries {
		s.mu.Lock()
		why = cmp.Or(m.refused, "an event for topic "+m.Topic+" is sent again and again, and not acknowledged: see the broker's log")
		s.mu.Unlock()
		pause = max(pause, leastPause)
	}
	s.AgainBecause(m, pause, why, why)
}

// AgainBecause is Again with another reason for the dead letter. If that is empty, m is not reported to broker.Config.Failing.
func (s *Sink[T]) AgainBecause(m *Message[T], pause time.Duration, why, reason string) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	failed := s.failed
	if m.index >= 0 {
		s.answered(m)
		s.waits.refuse(&m.refused, why)
	}
	s.mu.Unlock()
	if failed != nil {
		s.fail(failed, false)
		return
	}
	s.tell()
	s.reportFailing(m, reason)
	if m.GivenUp() {
		pause = 0
	}
	m.pause = time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.failed == nil {
			s.release(m)
		}
	})
}

// Fail reports that the broker refuses m. The Sink fails with a *sink.PublishError, or with err if that is a sink.EventError. It sends nothing
// more, and still waits for the answers to what it has sent.
func (s *Sink[T]) Fail(m *Message[T], err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	if _, ok := err.(sink.EventError); !ok { //nolint:errorlint // only the outermost error names the event
		err = &sink.PublishError{EventRef: m.Ref, Err: err}
	}
	s.mu.Lock()
	s.failed = cmp.Or(s.failed, err) // before the sender can use the place of m
	s.answered(m)
	s.mu.Unlock()
	s.fail(err, false)
}

// Drop ends m alone with err, and lets the next message of its key follow. It is for a caller of Publish that waits for m, and then puts a
// dead letter in its place.
func (s *Sink[T]) Drop(m *Message[T], err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.mu.Lock()
	if m.index < 0 {
		s.mu.Unlock()
		return
	}
	s.pass(m)
	s.open, s.bytes = s.open-1, s.bytes-m.size
	s.mu.Unlock()
	s.reportPassed(m)
	m.done(err)
	s.tell()
	wait.Wake(s.progress)
}

// pass removes m, and releases the next message of its key. The caller holds s.mu.
func (s *Sink[T]) pass(m *Message[T]) {
	s.remove(m)
	s.kept -= m.kept
	m.kept = 0
	m.fallback = nil
	if m.next != nil && m.next.sent.IsZero() { // otherwise it is in the same batch
		s.release(m.next)
	} else if s.last[m.key] == m {
		delete(s.last, m.key)
	}
}

// Abort fails all messages, because no more answers will come. Those that come all the same are ignored.
func (s *Sink[T]) Abort(err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	s.fail(err, true)
}

// fail ends the messages that wait for no answer, or all. The caller holds s.calls.
func (s *Sink[T]) fail(err error, all bool) {
	s.mu.Lock()
	if s.failed == nil {
		s.failed = err
	}
	err, s.ready = s.failed, nil
	ended := slices.DeleteFunc(slices.Clone(s.pending), func(m *Message[T]) bool { return !all && !m.sent.IsZero() })
	for _, m := range ended {
		s.remove(m)
	}
	s.waits.blocked = ""
	s.mu.Unlock()
	for _, m := range ended {
		m.done(err)
	}
	s.tell()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open -= len(ended)
	wait.Wake(s.progress)
}

// answered notes that m no longer waits for an answer. The caller holds s.mu.
func (s *Sink[T]) answered(m *Message[T]) {
	if m.sent.IsZero() {
		return
	}
	if s.sent == s.limits.Sent {
		wait.Wake(s.work)
	}
	m.sent, s.sent = time.Time{}, s.sent-1
}

// remove takes m out of the pending messages. The caller holds s.mu.
func (s *Sink[T]) remove(m *Message[T]) {
	s.answered(m)
	s.waits.refuse(&m.refused, "")
	if s.oldest == m {
		s.oldest = nil
	}
	n := len(s.pending) - 1
	moved := s.pending[n]
	s.pending[m.index], moved.index = moved, m.index
	s.pending[n], s.pending, m.index = nil, s.pending[:n], -1
}
