package engine

import (
	"slices"
	"time"
)

// stride is how many records of a key a worker takes at a time, unless they are a batch.
const stride = 16

// worker is a goroutine that calls handlers. In each turn it takes items of one partition: a batch, or the next ones of one lane.
type worker[R any] struct {
	partition *Partition[R] // nil between turns
	lanes     []*lane[R]
	items     []*Item[R] // lane by lane
	batch     bool

	before  *setback  // of the first item
	after   *setback  // of the first item that is not done, if it has failed in this turn
	holder  *pause[R] // has kept the items from the handler
	reached bool      // a handler has returned something else than Unavailable
	early   bool      // the turn is one of the first after a crash
	alone   bool      // no other handler runs during the turn
	call    Call[R]

	turns    int
	lapBegan time.Time

	seen      *Item[R] // what the watcher found it handling, and since when
	seenSince time.Time
}

// hire starts a worker if there is work, and all others are in handlers. Each worker hires the next, so that there are only as many as the
// handlers need.
func (e *Engine[R]) hire() {
	if e.seeking.Load() > 0 || len(e.ready) == 0 || e.alone != nil || e.sprinting && len(e.idle) < len(e.workers) {
		return
	}
	if len(e.idle) == 0 && len(e.workers) < e.cfg.Concurrency {
		w := new(worker[R])
		e.workers, e.idle = append(e.workers, w), append(e.idle, w)
	}
	if last := len(e.idle) - 1; last >= 0 {
		e.seeking.Add(1)
		go e.work(e.idle[last])
		e.idle = e.idle[:last]
	}
}

func (e *Engine[R]) work(w *worker[R]) {
	exited := true
	defer func() {
		if exited { // a handler has called runtime.Goexit
			e.seeking.Add(1)
			go e.work(w)
		}
	}()
	for e.next(w) {
		e.turn(w)
		e.seeking.Add(1)
	}
	exited = false
}

// next ends the turn of a worker, and begins another if there is work.
func (e *Engine[R]) next(w *worker[R]) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	surplus := e.seeking.Add(-1) > 0 && e.sprinting
	if w.partition != nil {
		e.settle(w)
		e.pace(w)
	}
	careful := e.wary && e.takeAlone(w)
	for len(e.ready) > 0 && w.partition == nil && !surplus && !careful {
		e.served++
		if e.served >= len(e.ready) {
			e.served = 0
		}
		p := e.ready[e.served]
		if p.ready.first != nil && !p.stopping.Load() {
			w.take(p, p.ready.first.first.most, stride)
		}
		if p.ready.first == nil || p.stopping.Load() {
			e.ready, p.listed = slices.Delete(e.ready, e.served, e.served+1), false
			e.served--
		}
	}
	if w.partition == nil {
		e.idle, w.call = append(e.idle, w), Call[R]{} // its memory may keep a fetch alive
		return false
	}
	e.hire()
	return true
}

// take begins a turn, with a batch of up to most items. If that is 1, it takes up to single items of one lane instead. The items of a batch
// have the same limit, so that those of a failed batch stay among themselves.
func (w *worker[R]) take(p *Partition[R], most, single int) {
	w.partition, w.before, w.early = p, p.ready.first.setback, p.recovery.begin()
	p.running++
	limit := most
	if most == 1 {
		limit = single
	}
	for {
		l := p.ready.pop()
		w.lanes = append(w.lanes, l)
		for it := l.first; it != nil && it.most == most && len(w.items) < limit; it = it.next {
			it.taken = true
			w.items = append(w.items, it)
		}
		l = p.ready.first
		if len(w.items) >= most || l == nil || l.first.most != most {
			break
		}
	}
	w.batch = most > 1 && len(w.items) > 1
}

// settle takes the lanes back from a worker.
func (e *Engine[R]) settle(w *worker[R]) {
	var none R
	p := w.partition
	if w.reached || w.items[0].done.Load() {
		e.returns++
	}
	if w.before != nil && w.items[0].done.Load() {
		p.setBack(w.lanes[0], nil, false)
	}
	for _, it := range w.items {
		it.taken = false
		if it.done.Load() {
			p.loadOf(it.lane).add(it.Size, -1)
			it.lane.first = it.next
			it.Record, it.lane, it.next = none, nil, nil
			p.highest = max(p.highest, it.offset)
		}
	}
	p.running--
	if w.early {
		p.recovery.running--
	}
	if e.alone == w {
		e.alone, p.recovery.note.Calling = nil, ""
	}
	for i, l := range w.lanes {
		switch {
		case l.first == nil:
			p.retire(l)
		case p.stopping.Load():
		case w.holder != nil && w.holder.closed():
			p.setBack(l, l.setback, true)
			w.holder.held = append(w.holder.held, heldLane[R]{p, l})
		case i == 0 && w.after != nil:
			l.first.most = 1
			p.setBack(l, w.after, false)
			time.AfterFunc(e.cfg.delay(w.after), func() { e.wake(p, l) })
		default:
			p.ready.push(l)
		}
	}
	if p.stopping.Load() {
		p.rest()
	} else {
		e.list(p)
	}
	w.lanes = w.lanes[:0]
	w.items = w.items[:0]
	w.partition, w.after, w.holder, w.reached, w.alone, w.seen = nil, nil, nil, false, false, nil
	if p.full {
		p.measure(e.cfg.MaxRecords, e.cfg.MaxBytes)
		if !p.full {
			p.source.Resume()
		}
	}
}

// list lets workers find the ready lanes of a partition.
func (e *Engine[R]) list(p *Partition[R]) {
	if !p.listed && p.ready.first != nil {
		e.ready, p.listed = append(e.ready, p), true
	}
}

// wake ends the wait of a lane after a setback.
func (e *Engine[R]) wake(p *Partition[R], l *lane[R]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !p.stopping.Load() {
		p.ready.push(l)
		e.list(p)
		e.hire()
	}
}

// Signal wakes the goroutine that waits for a channel, now or later.
func Signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}
