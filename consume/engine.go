package consume

import (
	"context"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// engine decides which record is handled when, and what may be committed. It does no I/O: the consumer brings records and takes progress.
type engine struct {
	cfg     Config
	handle  func(*worker) // does a turn, without the lock
	room    chan struct{} // a partition that was full has room again
	breath  chan struct{} // the same, for the goroutine that polls
	seed    maphash.Seed  // for keys
	seeking atomic.Int32  // workers that are about to look for work

	mu            sync.Mutex
	partitions    map[place]*partition
	ready         []*partition // those with ready lanes
	turn          int          // the index in ready that was served last
	workers, idle []*worker
	pause         pause
	sprinting     bool // see pace
	sprintEnd     *time.Timer
	returns       uint64 // turns in which a handler got anywhere
}

func newEngine(cfg Config, handle func(*worker)) *engine {
	return &engine{
		cfg: cfg, handle: handle, seed: maphash.MakeSeed(), partitions: map[place]*partition{},
		room: make(chan struct{}, 1), breath: make(chan struct{}, 1),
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
	p := newPartition(ctx, at, found)
	p.tier, p.own = e.cfg.tiers()[at.topic]
	e.partitions[at] = p
}

// begin notes where an assignment without a commit starts, so that the next commit says it even if no record arrives.
func (e *engine) begin(at place, offset int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.partitions[at]; p != nil {
		p.found, p.fresh = decodeProgress(offset, ""), true
	}
}

// receive takes records of a partition, in the order of their offsets. It never blocks.
func (e *engine) receive(at place, records []*kgo.Record) {
	now := time.Now().UnixNano()
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.partitions[at]
	if p == nil || p.stopping.Load() {
		return
	}
	p.prune()
	most := e.cfg.BatchSize
	if p.own { // each of these records has a delay and an origin to check
		most = 1
	}
	for _, r := range records {
		if it := p.receive(r); it != nil {
			it.since, it.size, it.most = now, size(r), most
			p.enqueue(it, r.Key, maphash.Bytes(e.seed, r.Key))
			p.volume += it.size
		}
	}
	if p.volume >= e.cfg.MaxBytes/4 {
		p.copyOld()
	}
	p.measure(e.cfg.MaxRecords, e.cfg.MaxBytes)
	e.list(p)
	e.hire()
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
			if now, ok := p.progress(); ok && p.active.records > 0 && !e.pause.on {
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
func (e *engine) forget(places []place) (ended []place) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, at := range places {
		if p := e.partitions[at]; p != nil && p.stopping.Load() {
			delete(e.partitions, at)
			ended = append(ended, at)
		}
	}
	return ended
}
