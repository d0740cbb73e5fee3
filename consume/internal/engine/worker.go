package engine

import "time"

// turnRecords is how many records of a key a worker takes at a time, unless they are a batch.
const turnRecords = 16

// worker is a goroutine that calls handlers. In each turn it takes items of one partition: a batch, or the next ones of one lane.
//
// A worker is in one of three states:
//
//   - It is in Engine.idle, and has no goroutine.
//   - It counts in Engine.seeking, and waits for the engine's lock to call next.
//   - It is in a turn, which it runs without the lock.
type worker[R any] struct {
	// These fields describe the turn. They change only with the engine's lock, so the watcher may read them.
	partition *Partition[R] // nil between turns
	lanes     []*lane[R]    // several only with a batch
	items     []*Item[R]    // lane by lane
	batch     bool          // the handler gets all items in one call
	slice     *timeSlice    // in which the turn began
	before    *setback      // of the first item; nil unless that has failed in an earlier turn
	early     bool          // the turn is one of the first after a crash
	alone     bool          // no other handler runs during the turn

	// These are the result of the turn, together with Item.done. The worker sets them without the lock, and endTurn applies them.
	after   *setback  // of the first item that is not done, if it has failed in this turn
	holder  *pause[R] // the pause that has kept the items from the handler, or nil
	reached bool      // a handler has returned something else than Unavailable

	call Call[R] // is reused for each call

	// These belong to countTurn.
	turns       int
	sampleBegan time.Time

	// These belong to inspect: the item that the worker was handling at the last inspection, and when it was first seen with that.
	seen      *Item[R]
	seenSince time.Time
}

// startWorker starts a worker if there is work, and all others are in handlers. Each worker starts the next, so that there are only as many
// as the handlers need. The caller holds e.mu.
func (e *Engine[R]) startWorker() {
	workWaits := e.seeking.Load() == 0 && len(e.ready) > 0
	hasSerialWorker := e.serial && len(e.idle) < len(e.workers)
	if !workWaits || e.alone != nil || hasSerialWorker {
		return
	}
	if len(e.idle) == 0 && len(e.workers) < e.cfg.Concurrency {
		w := new(worker[R])
		e.workers = append(e.workers, w)
		e.idle = append(e.idle, w)
	}
	if last := len(e.idle) - 1; last >= 0 {
		e.seeking.Add(1)
		go e.work(e.idle[last])
		e.idle = e.idle[:last]
	}
}

// work is the goroutine of a worker. It ends when there is no turn to take.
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
	surplus := e.seeking.Add(-1) > 0 && e.serial // another worker is about to take over
	last := w.partition
	if last != nil {
		w.charge()
		e.endTurn(w)
		e.countTurn(w)
	}
	isolating := e.mayIsolate && e.takeAlone(w)
	if !surplus && !isolating {
		if p := e.choose(w, last); p != nil {
			e.take(w, p, p.ready.first.first.maxBatch, turnRecords)
		}
	}
	if w.partition == nil {
		e.idle = append(e.idle, w)
		w.call = Call[R]{} // its memory may keep a fetch alive
		return false
	}
	e.startWorker()
	return true
}

// take begins a turn, with a batch of up to most items. If that is 1, it takes up to single items of one lane instead. The items of a batch
// have the same limit, so that those of a failed batch stay among themselves. The caller holds e.mu.
func (e *Engine[R]) take(w *worker[R], p *Partition[R], most, single int) {
	w.partition = p
	w.slice = e.presentSlice()
	w.before = p.ready.first.setback
	w.early = p.recovery.begin()
	p.running++
	limit := most
	if most == 1 {
		limit = single
	}
	for {
		l := p.ready.pop()
		w.lanes = append(w.lanes, l)
		for it := l.first; it != nil && it.maxBatch == most && len(w.items) < limit; it = it.next {
			it.taken = true
			w.items = append(w.items, it)
		}
		l = p.ready.first
		if len(w.items) >= most || l == nil || l.first.maxBatch != most {
			break
		}
	}
	w.batch = most > 1 && len(w.items) > 1
	if p.ready.first == nil {
		e.unlist(p)
	}
}

// endTurn removes the finished items of a worker, and puts each of its lanes where it waits next. The caller holds e.mu.
func (e *Engine[R]) endTurn(w *worker[R]) {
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
			it.Record = none
			it.lane = nil
			it.next = nil
			p.highest = max(p.highest, it.offset)
		}
	}
	p.running--
	if w.early {
		p.recovery.running--
	}
	if e.alone == w {
		e.alone = nil
		p.recovery.note.Calling = ""
	}
	for i, l := range w.lanes {
		switch {
		case l.first == nil:
			p.retire(l)
		case p.stopping.Load(): // the next assignment gets its records again
		case w.holder != nil && w.holder.blocks():
			p.setBack(l, l.setback, true)
			w.holder.held = append(w.holder.held, heldLane[R]{p, l})
		case i == 0 && w.after != nil:
			l.first.maxBatch = 1
			p.setBack(l, w.after, false)
			time.AfterFunc(e.cfg.delay(w.after), func() { e.wake(p, l) })
		default:
			p.ready.push(l)
		}
	}
	if p.stopping.Load() {
		p.signalIdle()
	} else {
		e.list(p)
	}
	w.lanes = w.lanes[:0]
	w.items = w.items[:0]
	w.partition = nil
	w.after = nil
	w.holder = nil
	w.reached = false
	w.alone = false
	w.seen = nil
	if p.full {
		p.updateFull(e.cfg.MaxRecords, e.cfg.MaxBytes)
		if !p.full {
			p.source.Resume()
		}
	}
}

// wake ends the wait of a lane after a setback.
func (e *Engine[R]) wake(p *Partition[R], l *lane[R]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !p.stopping.Load() {
		p.ready.push(l)
		e.list(p)
		e.startWorker()
	}
}

// Signal wakes the goroutine that waits for a channel, now or later.
func Signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}

// charge adds a turn that ends to the time that its partition has used.
// The caller holds the engine's lock.
func (w *worker[R]) charge() {
	if w.slice.over.Load() {
		w.partition.used += min(time.Since(w.slice.began), maxCharge)
	}
}
