package consume

import (
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// item is a record that has been received, until it is finished and the frontier has passed it.
type item struct {
	lane   *lane       // nil when finished, like record and next
	record *kgo.Record // while it is taken, only its worker may touch it
	next   *item       // of the same lane
	offset int64
	since  int64       // when it was received, in nanoseconds since 1970
	size   int         // as it was fetched
	most   int         // the largest batch that it may be part of
	done   atomic.Bool // set by the worker, before it takes the engine's lock
	taken  bool        // a worker has it
	copied bool        // the record has memory of its own
}

// lane has the records of one key, in order. At most one worker has it at a time.
type lane struct {
	first, last *item
	next        *lane // in a queue
	chain       *lane // in the index
	key         []byte
	hash        uint64
	keyed       bool     // records without a key have a lane each
	setback     *setback // nil unless the first record waits for another attempt
}

// setback says why the first record of a lane is not finished.
type setback struct {
	err      error
	failures int      // attempts that it has used up
	stalls   int      // errors in a row that cost no attempt
	verdict  *verdict // it is to become a dead letter
}

// queue has lanes, the oldest first.
type queue struct{ first, last *lane }

func (q *queue) push(l *lane) {
	if q.first == nil {
		q.first = l
	} else {
		q.last.next = l
	}
	q.last = l
}

func (q *queue) pop() *lane {
	l := q.first
	q.first, l.next = l.next, nil
	return l
}

// load is how many records a partition holds in memory, and their bytes.
type load struct{ records, bytes int }

func (l *load) add(it *item, sign int) {
	l.records += sign
	l.bytes += sign * it.size
}

// loadOf returns where the records of a lane count.
func (p *partition) loadOf(l *lane) *load {
	if l.setback != nil {
		return &p.waiting
	}
	return &p.active
}

// enqueue puts an item at the end of the lane of its key.
func (p *partition) enqueue(it *item, key []byte, hash uint64) {
	var l *lane
	if key != nil {
		l = p.index.find(key, hash)
	}
	if l != nil {
		l.last.next = it
	} else {
		if l = p.spare; l == nil {
			l = new(lane)
		}
		p.spare, l.next = l.next, nil
		l.first, l.hash, l.keyed = it, hash, key != nil
		l.key = l.key[:0]
		l.key = append(l.key, key...)
		if l.keyed {
			p.index.add(l)
		}
		p.ready.push(l)
	}
	it.lane, l.last = l, it
	p.loadOf(l).add(it, 1)
}

// retire keeps the memory of an empty lane for another key.
func (p *partition) retire(l *lane) {
	if l.keyed {
		p.index.remove(l)
	}
	if cap(l.key) <= 128 {
		l.last, l.next, p.spare = nil, p.spare, l
	}
}

// setBack replaces the setback of a lane, and counts its records where they then belong.
func (p *partition) setBack(l *lane, s *setback) {
	if l.setback != nil && l.setback.stalls > 0 {
		p.stalled--
	}
	if s != nil && s.stalls > 0 {
		p.stalled++
	}
	from := p.loadOf(l)
	l.setback = s
	for it, to := l.first, p.loadOf(l); it != nil && from != to; it = it.next {
		from.add(it, -1)
		to.add(it, 1)
	}
}
