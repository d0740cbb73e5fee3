package engine

import (
	"context"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/consume/subscribe"
)

// Partition is one assignment of a partition. If the partition comes back later, it gets a new one, so that late results of old handlers
// change nothing. Exported methods take the engine's lock, and the others need it.
//
// A partition is open until Engine.Stop. It is then stopping: it takes no records and begins no calls, but running handlers may finish.
// When the last has returned, it is idle. Close removes it from the engine in any of these states.
type Partition[R any] struct {
	// These fields are not replaced after Assign, and need no lock.
	engine *Engine[R]
	topic  string
	number int32
	source Source[R]
	tier   int             // see Assignment
	admit  func(R) error   // likewise
	ctx    context.Context // of handlers; it ends at the deadline of Stop, or with Close
	cancel context.CancelCauseFunc
	saved  sync.Once // stores the note before the first handler runs

	// highest is the highest finished offset, or -1.
	highest int64
	// items has the records since the last Rewind, in the order of their offsets. Finished ones stay until prune removes them.
	items []*Item[R]
	// blank has allocated items for the next records.
	blank []Item[R]
	// recovery is zero unless the last assignment has ended in a crash.
	recovery recovery

	// index finds the lane of each key that has unfinished records.
	index index[R]
	// spare is a list of empty lanes for reuse, linked by lane.next.
	spare *lane[R]
	// ready has the lanes that wait only for a worker.
	ready queue[R]
	// listed says that the partition is in Engine.ready.
	listed bool
	// stalled counts the lanes that wait for something unavailable.
	stalled int
	// Each record in a lane counts in one of these: in waiting if the lane has a setback or is held by a pause, and otherwise in active.
	active, waiting load
	// full says that one of the two is at its limit, so the Source should bring no records until its Resume is called.
	full bool
	// received counts the bytes since the last copyOld. Records below the offset oldBefore were here at that time already.
	received  int
	oldBefore int64

	// running counts the workers that are in a turn of this partition.
	running int
	// used is the time that its turns have taken, for a comparison with other partitions.
	used time.Duration
	// stopping is set with the lock, and never cleared. Workers read it without the lock before each call.
	stopping atomic.Bool
	// idle is closed when the partition is stopping, and running is 0.
	idle chan struct{}
}

// Receive takes records in the order of their offsets, and never blocks. It asks accept about each, unless that is nil, and takes none if
// the partition is stopping. accept runs with the engine's lock.
func (p *Partition[R]) Receive(records []R, accept func(R) bool) {
	e := p.engine
	now := time.Since(e.created)
	e.mu.Lock()
	defer e.mu.Unlock()
	if p.stopping.Load() {
		return
	}
	p.prune()
	most := e.cfg.BatchSize
	if p.admit != nil {
		most = 1
	}
	for _, r := range records {
		if accept != nil && !accept(r) {
			continue
		}
		if len(p.blank) == 0 {
			p.blank = make([]Item[R], 16) // fewer allocations; few enough that one stuck record does not keep many alive
		}
		it := &p.blank[len(p.blank)-1]
		p.blank = p.blank[:len(p.blank)-1]
		key, offset, size := p.source.Describe(r)
		it.Record = r
		it.Size = size
		it.offset = offset
		it.since = now
		it.maxBatch = most
		p.items = append(p.items, it)
		p.enqueue(it, key, maphash.Bytes(e.seed, key))
		p.received += size
	}
	if p.received >= e.cfg.MaxBytes/4 {
		p.copyOld()
	}
	p.updateFull(e.cfg.MaxRecords, e.cfg.MaxBytes)
	e.list(p)
	e.startWorker()
}

// Rewind says that offsets begin again at a lower one. The records so far are still handled, but [Partition.Open] forgets them.
func (p *Partition[R]) Rewind() {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	p.items = nil
	p.highest = -1
}

// Open returns the offsets that are not finished, in rising order, and the highest one that is, or -1.
func (p *Partition[R]) Open() (open []int64, highest int64) {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	p.prune()
	for _, it := range p.items {
		if it.done.Load() {
			p.highest = max(p.highest, it.offset)
		} else {
			open = append(open, it.offset)
		}
	}
	return open, p.highest
}

// Full reports whether the partition should get no more records until [Source.Resume].
func (p *Partition[R]) Full() bool {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	return p.full
}

// Stopping reports whether [Engine.Stop] was called for the partition.
func (p *Partition[R]) Stopping() bool { return p.stopping.Load() }

// Close ends the assignment without waiting. What its handlers still return counts for nothing.
func (p *Partition[R]) Close() {
	e := p.engine
	e.mu.Lock()
	defer e.mu.Unlock()
	p.stopping.Store(true)
	e.unlist(p)
	p.cancel(subscribe.ErrRevoked)
	delete(e.partitions, p)
	for _, pause := range e.pauses {
		pause.held = slices.DeleteFunc(pause.held, func(h heldLane[R]) bool { return h.partition == p })
	}
	if e.alone != nil && e.alone.partition == p { // it may never return
		e.alone = nil
	}
	e.startWorker()
}

// Status returns what the engine knows of the partition. Frontier and Lag are left to the caller, as -1.
func (p *Partition[R]) Status() subscribe.Status {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	s := subscribe.Status{
		Topic: p.topic, Partition: p.number, Frontier: -1, Highest: p.highest, Lag: -1,
		Unfinished: p.active.records + p.waiting.records, Waiting: p.waiting.records, Paused: p.full,
	}
	i := slices.IndexFunc(p.items, func(it *Item[R]) bool { return !it.done.Load() })
	if i < 0 {
		return s
	}
	it := p.items[i]
	s.Blocking = &subscribe.Blocking{Offset: it.offset, Since: p.engine.created.Add(it.since)}
	if it.lane.keyed {
		s.Blocking.Key = subscribe.KeyHash(it.lane.key)
	}
	if setback := it.lane.setback; setback != nil && it.lane.first == it {
		s.Blocking.Failures = setback.failures
		s.Blocking.Error = setback.err.Error()
	}
	return s
}

// signalIdle closes idle when the last worker has left a partition that is stopping.
func (p *Partition[R]) signalIdle() {
	if p.running == 0 {
		select {
		case <-p.idle:
		default:
			close(p.idle)
		}
	}
}

// copyOld gives records that have been here for a while memory of their own. A client may decode a batch into one piece of memory, so one
// record would keep up to a megabyte of finished ones alive.
func (p *Partition[R]) copyOld() {
	p.received = 0
	p.prune()
	for _, it := range p.items {
		isQueued := !it.taken && !it.done.Load()
		if it.offset >= p.oldBefore || it.copied || !isQueued {
			continue
		}
		it.Record = p.source.Clone(it.Record)
		it.copied = true
	}
	if len(p.items) > 0 {
		p.oldBefore = p.items[len(p.items)-1].offset + 1
	}
}

// prune removes finished items: those at the front always, the others when they are the majority.
func (p *Partition[R]) prune() {
	finished := func(it *Item[R]) bool {
		if it.done.Load() {
			p.highest = max(p.highest, it.offset)
			return true
		}
		return false
	}
	n := 0
	for n < len(p.items) && finished(p.items[n]) {
		n++
	}
	clear(p.items[:n])
	p.items = p.items[n:]
	if len(p.items) > 2*(p.active.records+p.waiting.records)+64 {
		p.items = slices.DeleteFunc(p.items, finished)
	}
}

// updateFull sets full. Records that wait and records that can be handled have half of the room each, so that keys that fail do not take
// what the others need, until their own half is full.
func (p *Partition[R]) updateFull(records, bytes int) {
	share := 2
	if p.full {
		share = 4 // it stays full until there is room for a fetch
	}
	over := func(l load) bool { return l.records >= max(records/share, 1) || l.bytes >= max(bytes/share, 1) }
	p.full = over(p.active) || over(p.waiting)
}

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

// Note returns what the broker must keep until the assignment ends in order: letters, digits and commas.
func (p *Partition[R]) Note() string {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	if r := &p.recovery; !r.pending() && r.running == 0 {
		r.note = note{}
	}
	return p.recovery.note.String()
}

// isBehind reports whether p has a better claim to a worker than another partition.
func (p *Partition[R]) isBehind(other *Partition[R]) bool {
	if p.running != other.running {
		return p.running < other.running
	}
	return p.used < other.used
}
