package window

import (
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

// Replace ends m as done, because a dead letter is stored in its place. Unlike Ack, it does not count m as published.
func (s *Sink[T]) Replace(m *Message[T]) {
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
