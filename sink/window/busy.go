package window

import (
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	busyEvery = time.Second     // how often the Sink looks for a key that limits it
	busyLeast = 32              // messages that such a key has at least
	busyIdle  = 5 * time.Second // without an acknowledgement for so long, the broker is the limit
)

// watchKeys tells broker.Config.Busy of a key that has most of the pending messages at two looks in a row.
func (s *Sink[T]) watchKeys() {
	defer s.cfg.Busy(nil)
	var before uint64
	for {
		select {
		case <-wait.Next(busyEvery):
		case <-s.closing:
			return
		}
		key, busy := s.busiest()
		if key != before {
			busy = nil
		}
		before = key
		s.cfg.Busy(busy)
	}
}

// busiest returns the key that has more than half of the pending messages, if there is one and the broker takes messages.
func (s *Sink[T]) busiest() (key uint64, busy *broker.BusyKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed != nil || s.waits.told != "" || s.lastAck.Load() == 0 || time.Since(s.LastAck()) > busyIdle {
		return 0, nil
	}
	var first *Message[T]
	most := max(busyLeast-1, len(s.pending)/2)
	for _, m := range s.pending {
		if n := s.queued(m); n > most {
			first, most = m, n
		}
	}
	if first == nil {
		return 0, nil
	}
	return first.key, &broker.BusyKey{Topic: first.Topic, EventID: first.Ref.ID, Events: most}
}
