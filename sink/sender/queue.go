package sender

import (
	"cmp"
	"slices"
)

// queue has the messages that may be sent to one endpoint, sorted by rank. The rank of a message is its number, so the oldest go first.
type queue[T any] []ranked[T]

type ranked[T any] struct {
	rank uint64
	m    *Message[T]
}

func (q *queue[T]) add(m *Message[T], rank uint64) {
	i, _ := slices.BinarySearchFunc(*q, rank, func(r ranked[T], rank uint64) int { return cmp.Compare(r.rank, rank) })
	*q = slices.Insert(*q, i, ranked[T]{rank, m})
}

// remove reports whether m was in the queue.
func (q *queue[T]) remove(m *Message[T]) bool {
	before := len(*q)
	*q = slices.DeleteFunc(*q, func(r ranked[T]) bool { return r.m == m })
	return len(*q) < before
}

func (q *queue[T]) removeFirst() {
	(*q)[0] = ranked[T]{}
	*q = (*q)[1:]
}

// oldestFirst gives messages that have failed their original rank again.
func (q queue[T]) oldestFirst() {
	for i := range q {
		q[i].rank = q[i].m.Data.number
	}
	slices.SortFunc(q, func(a, b ranked[T]) int { return cmp.Compare(a.rank, b.rank) })
}

// backlog knows the messages of all endpoints that have not ended, by their numbers. It has no lock.
type backlog struct {
	open     map[uint64]bool // true while the message is in a request
	oldest   uint64          // the lowest number in open, or next
	next     uint64          // the number of the next message
	reached  uint64          // no message from this number on was ever in a request
	gap      uint64          // each open message before this number is in a request
	draining bool
}

func newBacklog() backlog { return backlog{open: map[uint64]bool{}} }

// add returns the number of a new message.
func (b *backlog) add() uint64 {
	b.open[b.next] = false
	b.next++
	return b.next - 1
}

// rank returns the rank of a message that has failed so often. Each failure lets more new messages go before it, so that events which keep
// failing cannot take all requests.
func (b *backlog) rank(number uint64, failures int) uint64 {
	if failures == 0 || b.draining {
		return number
	}
	return min(b.reached+1<<(3*min(failures, 5)), b.next)
}

// mayBegin reports whether a message may be sent. Stored progress ends at the oldest undelivered event, and the next session repeats all
// later ones. So in a drain, a message does not overtake one that waits, unless a later message has done so already.
func (b *backlog) mayBegin(number uint64) bool {
	if !b.draining || number < b.reached {
		return true
	}
	for b.gap = max(b.gap, b.oldest); b.gap < number; b.gap++ {
		if inRequest, open := b.open[b.gap]; open && !inRequest {
			return false
		}
	}
	return true
}

// begin notes that a message is in a request.
func (b *backlog) begin(number uint64) {
	b.open[number] = true
	b.reached = max(b.reached, number+1)
}

// postpone notes that a message must be sent again.
func (b *backlog) postpone(number uint64) {
	b.open[number] = false
	b.gap = min(b.gap, number)
}

// end notes that a message is delivered, or given up.
func (b *backlog) end(number uint64) {
	delete(b.open, number)
	for ; b.oldest < b.next; b.oldest++ {
		if _, open := b.open[b.oldest]; open {
			return
		}
	}
}
