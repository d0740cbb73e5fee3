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
