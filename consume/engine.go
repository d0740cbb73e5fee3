package consume

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// batch is how many records of a key a worker takes at a time.
const batch = 16

// engine decides which record is handled when, and what may be committed. It does no I/O: the consumer brings records and takes progress.
type engine struct {
	records, bytes int // limits for each partition
	workers        int // limit
	attempt        func(ctx context.Context, r *kgo.Record, failures int, v *verdict) (*verdict, error)
	backoff        func(failures int, err error) time.Duration
	room           chan struct{} // a partition that was full has room again

	mu         sync.Mutex
	partitions map[place]*partition
	ready      []*lane // those that no worker has, with a record that can be handled
	working    int
}

func newEngine(cfg Config, attempt func(context.Context, *kgo.Record, int, *verdict) (*verdict, error)) *engine {
	return &engine{
		records: cfg.MaxRecords, bytes: cfg.MaxBytes, workers: cfg.Concurrency, attempt: attempt, backoff: cfg.backoff,
		room: make(chan struct{}, 1), partitions: map[place]*partition{},
	}
}

// assign begins a new assignment of a partition.
func (e *engine) assign(ctx context.Context, at place, found progress) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if old := e.partitions[at]; old != nil { // the client has fetched its offset again
		old.stopping.Store(true)
		old.cancel(ErrRevoked)
	}
	e.partitions[at] = newPartition(ctx, at, found)
}

// receive takes records of a partition, in the order of their offsets. It never blocks.
func (e *engine) receive(at place, records []*kgo.Record) {
	now := time.Now()
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.partitions[at]
	if p == nil || p.stopping.Load() {
		return
	}
	for _, r := range records {
		it := p.receive(r, now)
		if it == nil {
			continue
		}
		l := p.lanes[string(r.Key)]
		if l == nil || r.Key == nil {
			l = &lane{partition: p, keyed: r.Key != nil}
			l.queue = l.one[:0]
			if l.keyed {
				l.key = string(r.Key)
				p.lanes[l.key] = l
			}
			e.ready = append(e.ready, l)
		}
		it.lane, l.queue = l, append(l.queue, it)
		l.load().add(r, 1)
		p.volume += size(r)
	}
	if p.volume >= e.bytes/2 {
		p.copyOld()
	}
	p.measure(e.records, e.bytes)
	e.hire()
}

// hire starts a worker if there is work for one more. Each worker hires the next, so that there are only as many as the handlers need.
func (e *engine) hire() {
	if len(e.ready) > 0 && e.working < e.workers {
		e.working++
		go e.work()
	}
}

func (e *engine) work() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(e.ready) > 0 {
		l := e.ready[0]
		e.ready[0] = nil
		e.ready = e.ready[1:]
		if l.partition.stopping.Load() {
			continue
		}
		e.hire()
		items := l.queue[:min(batch, len(l.queue))]
		for _, it := range items {
			it.taken = true
		}
		l.partition.running++
		e.mu.Unlock()
		n, v, err := e.handle(l, items)
		e.mu.Lock()
		e.settle(l, items, n, v, err)
	}
	e.working--
}

// handle returns how many of the items are finished, and why the next one is not. Nobody else changes the lane meanwhile, except that
// receive appends to its queue.
func (e *engine) handle(l *lane, items []*item) (n int, v *verdict, err error) {
	failures, v := l.failures, l.verdict
	for _, it := range items {
		if l.partition.stopping.Load() {
			return n, v, nil
		}
		if v, err = e.attempt(l.partition.ctx, it.record, failures, v); err != nil {
			return n, v, err
		}
		it.done.Store(true)
		n, failures, v = n+1, 0, nil
	}
	return n, nil, nil
}

// settle takes the lane back from a worker.
func (e *engine) settle(l *lane, items []*item, n int, v *verdict, err error) {
	p := l.partition
	for i, it := range items {
		it.taken = false
		if i < n {
			l.load().add(it.record, -1)
			it.record, it.lane = nil, nil
			p.highest = max(p.highest, it.offset)
		}
	}
	l.queue = l.queue[n:]
	if n > 0 && l.failures > 0 {
		l.move(&p.waiting, &p.active)
		l.failures, l.err = 0, nil
	}
	l.verdict = v
	p.running--
	switch {
	case p.stopping.Load():
		p.rest()
	case err != nil:
		if l.failures == 0 {
			l.move(&p.active, &p.waiting)
		}
		l.failures++
		l.err = err
		time.AfterFunc(e.backoff(l.failures, err), func() { e.wake(l) })
	case len(l.queue) > 0:
		e.ready = append(e.ready, l)
	case l.keyed:
		delete(p.lanes, l.key)
	}
	if p.full {
		if p.measure(e.records, e.bytes); !p.full {
			select {
			case e.room <- struct{}{}:
			default:
			}
		}
	}
}

func (l *lane) move(from, to *load) {
	for _, it := range l.queue {
		from.add(it.record, -1)
		to.add(it.record, 1)
	}
}

// wake ends the pause after a failure.
func (e *engine) wake(l *lane) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !l.partition.stopping.Load() {
		e.ready = append(e.ready, l)
		e.hire()
	}
}

// rest closes idle when the last worker has left a partition that is stopping.
func (p *partition) rest() {
	if p.running == 0 {
		select {
		case <-p.idle:
		default:
			close(p.idle)
		}
	}
}

// stop begins no further record of these partitions, and waits until the running handlers have returned. After the given time their
// contexts end with the cause, and they get another second. It returns how many keys are still being handled then.
func (e *engine) stop(places []place, cause error, patience time.Duration) (running int) {
	e.mu.Lock()
	var stopping []*partition
	for _, at := range places {
		if p := e.partitions[at]; p != nil {
			stopping = append(stopping, p)
		}
	}
	e.mu.Unlock()
	deadline := after(patience)
	if patience > 0 {
		e.closeGaps(stopping, deadline)
	}
	e.mu.Lock()
	for _, p := range stopping {
		p.stopping.Store(true)
		p.rest()
	}
	e.mu.Unlock()

	await(stopping, deadline)
	for _, p := range stopping {
		p.cancel(cause)
	}
	await(stopping, after(grace))
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, p := range stopping {
		running += p.running
	}
	return running
}

// grace is what a handler gets to return after its context has ended.
const grace = time.Second

// after returns a channel that is closed after a time.
func after(d time.Duration) <-chan struct{} {
	done := make(chan struct{})
	time.AfterFunc(d, func() { close(done) })
	return done
}

func await(partitions []*partition, deadline <-chan struct{}) {
	for _, p := range partitions {
		select {
		case <-p.idle:
		case <-deadline:
		}
	}
}

// closeGaps lets the workers go on until the metadata of a commit has room for all that is finished, so that nothing is handled twice.
func (e *engine) closeGaps(stopping []*partition, deadline <-chan struct{}) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		e.mu.Lock()
		fits := true
		for _, p := range stopping {
			if now, ok := p.progress(); ok && p.active.records > 0 {
				_, complete := now.encode(metadataLimit)
				fits = fits && complete
			}
		}
		e.mu.Unlock()
		if fits {
			return
		}
		select {
		case <-deadline:
			return
		case <-tick.C:
		}
	}
}

// forget ends the assignments. What their handlers still return counts for nothing.
func (e *engine) forget(places []place) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, at := range places {
		if p := e.partitions[at]; p != nil && p.stopping.Load() {
			delete(e.partitions, at)
		}
	}
}
