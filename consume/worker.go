package consume

import (
	"slices"
	"time"
)

// stride is how many records of a key a worker takes at a time, unless they are a batch.
const stride = 16

// worker is a goroutine that calls handlers. In each turn it takes items of one partition: a batch, or the next ones of one lane.
type worker struct {
	partition *partition // nil between turns
	lanes     []*lane
	items     []*item // lane by lane
	batch     bool

	before  *setback // of the first item
	after   *setback // of the first item that is not done, if it has failed in this turn
	reached bool     // a handler has returned something else than Unavailable
	doubt   bool     // the turn began in an outage, so a skipped event must not count as reached
	backups []backup

	turns    int
	lapBegan time.Time

	seen      *item // what the watcher found it handling, and since when
	seenSince time.Time
}

// hire starts a worker if there is work, and all others are in handlers. Each worker hires the next, so that there are only as many as the
// handlers need.
func (e *engine) hire() {
	if e.seeking.Load() > 0 || len(e.ready) == 0 || e.pause.closed() || e.sprinting && len(e.idle) < len(e.workers) {
		return
	}
	if len(e.idle) == 0 && len(e.workers) < e.cfg.Concurrency {
		w := new(worker)
		e.workers, e.idle = append(e.workers, w), append(e.idle, w)
	}
	if last := len(e.idle) - 1; last >= 0 {
		e.seeking.Add(1)
		go e.work(e.idle[last])
		e.idle = e.idle[:last]
	}
}

func (e *engine) work(w *worker) {
	exited := true
	defer func() {
		if exited { // a handler has called runtime.Goexit
			e.seeking.Add(1)
			go e.work(w)
		}
	}()
	for e.next(w) {
		e.handle(w)
		e.seeking.Add(1)
	}
	exited = false
}

// next ends the turn of a worker, and begins another if there is work.
func (e *engine) next(w *worker) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	surplus := e.seeking.Add(-1) > 0 && e.sprinting
	if w.partition != nil {
		e.settle(w)
		e.pace(w)
	}
	for len(e.ready) > 0 && !e.pause.closed() && w.partition == nil && !surplus {
		if e.turn++; e.turn >= len(e.ready) {
			e.turn = 0
		}
		p := e.ready[e.turn]
		if !p.stopping.Load() {
			w.take(p)
		}
		if p.ready.first == nil || p.stopping.Load() {
			e.ready, p.listed = slices.Delete(e.ready, e.turn, e.turn+1), false
			e.turn--
		}
	}
	if w.partition == nil {
		e.idle, w.backups = append(e.idle, w), nil // a backup keeps its fetch alive
		return false
	}
	if w.doubt = e.pause.cause != nil; e.pause.on {
		e.awaitProbe()
	}
	e.hire()
	return true
}

// take begins a turn. The items of a batch have the same limit, so that those of a failed batch stay among themselves.
func (w *worker) take(p *partition) {
	most := p.ready.first.first.most
	w.partition, w.before = p, p.ready.first.setback
	p.running++
	limit := most
	if most == 1 {
		limit = stride
	}
	for {
		l := p.ready.pop()
		w.lanes = append(w.lanes, l)
		for it := l.first; it != nil && it.most == most && len(w.items) < limit; it = it.next {
			it.taken = true
			w.items = append(w.items, it)
		}
		if l = p.ready.first; len(w.items) >= most || l == nil || l.first.most != most {
			break
		}
	}
	w.batch = most > 1 && len(w.items) > 1
}

// settle takes the lanes back from a worker.
func (e *engine) settle(w *worker) {
	p := w.partition
	if w.before != nil && w.items[0].done.Load() {
		p.setBack(w.lanes[0], nil)
	}
	for _, it := range w.items {
		if it.taken = false; it.done.Load() {
			p.loadOf(it.lane).add(it, -1)
			it.lane.first = it.next
			it.record, it.lane, it.next = nil, nil, nil
			p.highest = max(p.highest, it.offset)
		}
	}
	p.running--
	for i, l := range w.lanes {
		switch {
		case l.first == nil:
			p.retire(l)
		case p.stopping.Load():
		case i == 0 && w.after != nil:
			l.first.most = 1
			p.setBack(l, w.after)
			time.AfterFunc(e.cfg.delay(w.after), func() { e.wake(p, l) })
		default:
			p.ready.push(l)
		}
	}
	if p.stopping.Load() {
		p.rest()
	} else {
		e.learn(w)
		e.list(p)
	}
	w.lanes = w.lanes[:0]
	w.items = w.items[:0]
	w.partition, w.after, w.reached, w.seen = nil, nil, false, nil
	if p.full {
		if p.measure(e.cfg.MaxRecords, e.cfg.MaxBytes); !p.full {
			signal(e.room)
			signal(e.breath)
		}
	}
}

// list lets workers find the ready lanes of a partition.
func (e *engine) list(p *partition) {
	if !p.listed && p.ready.first != nil {
		e.ready, p.listed = append(e.ready, p), true
	}
}

// wake ends the wait of a lane after a setback.
func (e *engine) wake(p *partition, l *lane) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !p.stopping.Load() {
		p.ready.push(l)
		e.list(p)
		e.hire()
	}
}

// signal wakes the goroutine that waits for a channel, now or later.
func signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}
