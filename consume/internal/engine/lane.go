package engine

import (
	"sync/atomic"
	"time"
)

// Item is a record that has been received, until it is finished and the frontier has passed it.
type Item[R any] struct {
	Record R   // while it is taken, only its worker may touch it
	Size   int // as it was fetched

	lane     *lane[R] // nil when finished, like next
	next     *Item[R] // of the same lane
	offset   int64
	since    time.Duration // when it was received, counted from Engine.created
	maxBatch int           // the largest batch that it may be part of
	done     atomic.Bool   // set by the worker, before it takes the engine's lock
	taken    bool          // a worker has it
	copied   bool          // the record has memory of its own
}

// lane has the records of one key, in order. At most one worker has it at a time.
type lane[R any] struct {
	first, last *Item[R]
	next        *lane[R] // in a queue
	chain       *lane[R] // in the index
	key         []byte
	hash        uint64
	keyed       bool     // records without a key have a lane each
	held        bool     // a pause has it
	setback     *setback // nil unless the first record waits for another attempt
}

// setback says why the first record of a lane is not finished.
type setback struct {
	err      error
	failures int      // attempts that it has used up
	stalls   int      // errors in a row that cost no attempt
	verdict  *Verdict // it is to become a dead letter
}

// queue has lanes, the oldest first.
type queue[R any] struct{ first, last *lane[R] }

func (q *queue[R]) push(l *lane[R]) {
	if q.first == nil {
		q.first = l
	} else {
		q.last.next = l
	}
	q.last = l
}

func (q *queue[R]) pop() *lane[R] {
	l := q.first
	q.first = l.next
	l.next = nil
	return l
}

// load is how many records a partition holds in memory, and their bytes.
type load struct{ records, bytes int }

func (l *load) add(size, sign int) {
	l.records += sign
	l.bytes += sign * size
}

// loadOf returns where the records of a lane count.
func (p *Partition[R]) loadOf(l *lane[R]) *load {
	if l.setback != nil || l.held {
		return &p.waiting
	}
	return &p.active
}

// enqueue puts an item at the end of the lane of its key.
func (p *Partition[R]) enqueue(it *Item[R], key []byte, hash uint64) {
	var l *lane[R]
	if key != nil {
		l = p.index.find(key, hash)
	}
	if l != nil {
		l.last.next = it
	} else {
		l = p.spare
		if l == nil {
			l = new(lane[R])
		}
		p.spare = l.next
		l.next = nil
		l.first = it
		l.hash = hash
		l.keyed = key != nil
		l.key = l.key[:0]
		l.key = append(l.key, key...)
		if l.keyed {
			p.index.add(l)
		}
		p.ready.push(l)
	}
	it.lane = l
	l.last = it
	p.loadOf(l).add(it.Size, 1)
}

// retire keeps the memory of an empty lane for another key.
func (p *Partition[R]) retire(l *lane[R]) {
	if l.keyed {
		p.index.remove(l)
	}
	if cap(l.key) <= 128 {
		l.last = nil
		l.next = p.spare
		p.spare = l
	}
}

// setBack replaces the reasons for which a lane waits, and counts its records where they then belong.
func (p *Partition[R]) setBack(l *lane[R], s *setback, held bool) {
	if l.stalled() {
		p.stalled--
	}
	from := p.loadOf(l)
	l.setback = s
	l.held = held
	if l.stalled() {
		p.stalled++
	}
	to := p.loadOf(l)
	for it := l.first; it != nil && from != to; it = it.next {
		from.add(it.Size, -1)
		to.add(it.Size, 1)
	}
}

// stalled reports whether the lane waits for something unavailable.
func (l *lane[R]) stalled() bool { return l.held || (l.setback != nil && l.setback.stalls > 0) }
