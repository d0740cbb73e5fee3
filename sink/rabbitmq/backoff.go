package rabbitmq

import (
	"sync"
	"time"
)

const (
	// recheck is how often a message that is held asks whether it may go, and the first pause after a refusal.
	recheck = 200 * time.Millisecond
	// A return costs nothing. After a nack, each attempt gives one more copy to the queues that have room.
	maxReturnPause, maxNackPause = 2 * time.Second, 30 * time.Second
	// maxNackBackoffs keeps a full queue with many routing keys from getting an attempt for each. Further messages with a nack share one backoff.
	maxNackBackoffs = 8
)

// backoffs slow down the topics that RabbitMQ has refused a message of. Such a topic sends one message after each pause, and the pause grows.
// Each confirm then allows two more, so that a queue with little room is not sent a whole window again.
type backoffs struct {
	mu     sync.Mutex
	topics map[address]*backoff
}

type backoff struct {
	why             string // empty after a confirm
	credit          int    // how many messages may be sent now
	next            time.Time
	pause, maxPause time.Duration
}

// backoffOf returns the key of the backoff that applies to m.
func backoffOf(m *message) address {
	if m.Data.sharesBackoff {
		return address{}
	}
	return addressOf(m)
}

// crowded reports whether a topic gets no backoff of its own after a nack.
func (b *backoffs) crowded(topic address) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.topics[topic] == nil && len(b.topics) >= maxNackBackoffs
}

// apply notes a refusal.
func (b *backoffs) apply(topic address, why string, maxPause time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.topics[topic]
	if t == nil {
		if b.topics == nil || len(b.topics) >= maxPending {
			b.topics = map[address]*backoff{}
		}
		t = &backoff{pause: recheck}
		b.topics[topic] = t
	}
	t.why, t.credit, t.next, t.maxPause = why, 0, time.Now().Add(t.pause), maxPause
}

// release notes a confirm.
func (b *backoffs) release(topic address) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if t := b.topics[topic]; t != nil {
		if t.why, t.credit, t.pause = "", t.credit+2, recheck; t.credit > maxSent {
			delete(b.topics, topic)
		}
	}
}

// hold reports whether a message of the topic must not be sent now.
func (b *backoffs) hold(topic address) (why string, held bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch t := b.topics[topic]; {
	case t == nil:
	case t.credit > 0:
		t.credit--
	case time.Now().Before(t.next):
		return t.why, true
	default:
		t.pause = min(2*t.pause, t.maxPause)
		t.next = time.Now().Add(t.pause)
	}
	return "", false
}
