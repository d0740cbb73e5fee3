package window

import "time"

// Batcher is a Link whose broker can store several messages in their order, and never one without those before it. A key then has one
// unanswered batch at a time, instead of one message.
type Batcher[T any] interface {
	// Joins reports whether m may be added to a batch, which may be empty. It runs in the goroutine of Send, and must neither block nor call the Sink.
	Joins(batch []*Message[T], m *Message[T]) bool
	// SendBatch is like Send. The Link answers with Ack for each message in order, or with Split.
	SendBatch(batch []*Message[T]) error
}

// A batch may cost the broker a sync, and many keys keep a near broker busy without batches. So a key gets them only if it has 1/busyShare of the
// pending messages, or if its round trips would add up to busyWait.
const (
	busyShare = 16
	busyWait  = 100 * time.Millisecond
)

const maxBatchBytes = 4 << 20

// queued returns how many pending messages the key of m has from m on. The caller holds s.mu.
func (s *Sink[T]) queued(m *Message[T]) int {
	if m.next == nil {
		return 1
	}
	return s.last[m.key].place - m.place + 1
}

// gather returns the batch that begins with first, or nil if that goes alone. A message that was sent before always does. The caller holds s.mu.
func (s *Sink[T]) gather(first *Message[T]) (batch []*Message[T]) {
	least, n := max(s.limits.MinBatch, 2), s.queued(first)
	if s.batcher == nil || n < least || n*busyShare < len(s.pending) && time.Duration(n)*s.limits.RoundTrip < busyWait {
		return nil
	}
	size := 0
	for m := first; m != nil && m.Tries == 0 && s.sent+len(batch) < s.limits.Sent; m = m.next {
		size += m.size
		if size > maxBatchBytes || !s.batcher.Joins(batch, m) {
			break
		}
		batch = append(batch, m)
	}
	if len(batch) < least {
		return nil
	}
	return batch
}

// Split has the messages of a batch sent one at a time, because the broker has refused it or has not answered.
func (s *Sink[T]) Split(batch []*Message[T]) {
	s.mu.Lock()
	for _, m := range batch[1:] {
		s.answered(m)
	}
	s.mu.Unlock()
	s.Again(batch[0], 0, "")
}
