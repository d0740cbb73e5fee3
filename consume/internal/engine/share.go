package engine

import (
	"slices"
	"sync/atomic"
	"time"
)

// Partitions share the workers by time. A free worker goes to the ready partition
// that has the fewest workers. If several have equally few, it goes to the one
// that has used the least time. That decides when there are more partitions than workers.
//
// Reading the clock for each record would slow quick handlers down.
// So time passes in slices, and only a turn that outlasts its slice is measured.
// It pays for the whole slice, which on average makes up for the turns that pay nothing.
const (
	sliceTime = 10 * time.Millisecond

	// maxCharge limits what a turn counts for, so that one hanging handler
	// does not keep its partition behind the others for hours.
	maxCharge = 10 * time.Second
)

// timeSlice is shared by all turns that begin within sliceTime.
// Once it is over, these turns begin no further record.
type timeSlice struct {
	began time.Time
	over  atomic.Bool
}

// presentSlice returns the slice for a turn that begins. The caller holds e.mu.
func (e *Engine[R]) presentSlice() *timeSlice {
	if e.slice == nil || e.slice.over.Load() {
		s := &timeSlice{began: time.Now()}
		time.AfterFunc(sliceTime, func() { s.over.Store(true) })
		e.slice = s
	}
	return e.slice
}

// choose returns the partition of a worker's next turn, or nil if none is ready.
// last is the partition of the turn that the worker has just ended, or nil.
// The caller holds e.mu.
func (e *Engine[R]) choose(w *worker[R], last *Partition[R]) *Partition[R] {
	// Within a slice, the worker stays with its partition, which saves the search.
	if last != nil && last.listed && !w.slice.over.Load() {
		return last
	}
	if len(e.ready) == 0 {
		return nil
	}
	best := e.ready[0]
	for _, p := range e.ready[1:] {
		if p.isBehind(best) {
			best = p
		}
	}
	e.usedByChosen = max(e.usedByChosen, best.used)
	return best
}

// list lets workers find the ready lanes of a partition. The caller holds e.mu.
func (e *Engine[R]) list(p *Partition[R]) {
	if !p.listed && p.ready.first != nil && !p.stopping.Load() {
		p.used = max(p.used, e.usedByChosen) // time without work earns no credit
		e.ready = append(e.ready, p)
		p.listed = true
	}
}

// unlist is for a partition that is stopping, or has no ready lane left. The caller holds e.mu.
func (e *Engine[R]) unlist(p *Partition[R]) {
	if i := slices.Index(e.ready, p); i >= 0 {
		e.ready = slices.Delete(e.ready, i, i+1)
	}
	p.listed = false
}
