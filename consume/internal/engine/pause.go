package engine

import (
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/consume/internal/scope"
)

const (
	// outageKeys is how many keys in a row must find something unavailable before others wait too. So one key cannot stop a handler.
	outageKeys = 5
	// longestStall limits how late the end of an outage is noticed.
	longestStall = 5 * time.Second
)

// subject is what an outage concerns: a route of a router, or else the whole handler.
type subject struct {
	routed bool
	route  scope.Route
}

// pause keeps records from a subject during an outage, except for one probe after each backoff. It exists from the first error until a
// later call gets further.
//
// A pause is in one of three states:
//
//   - It is not on, and only counts keys. All calls pass, and the consumer is ready.
//   - It is on and closed, from outageKeys keys on. It refuses calls, and holds their lanes.
//   - It is on, and its timer has allowed a probe. The next call passes, and closes it again.
type pause[R any] struct {
	subject subject
	cause   error // the latest error
	keys    int   // that have met the outage; a batch counts as one
	on      bool
	probe   bool          // one call may begin
	probes  int           // how often it has closed, for the backoff
	timer   *time.Timer   // allows the next probe; nil until the pause is on
	held    []heldLane[R] // the oldest first
}

type heldLane[R any] struct {
	partition *Partition[R]
	lane      *lane[R]
}

func (p *pause[R]) closed() bool { return p.on && !p.probe }

// passage is the way of one call past the pauses. To save allocations, a call may have none while there is no outage. Its error is then
// blamed on the whole handler, until the next call names its route.
type passage[R any] struct {
	subject subject     // how far it has come
	passed  []*pause[R] // a call that began before an outage says nothing about its end
	refuser *pause[R]   // the pause that has stopped the call, or nil
}

// enter reports whether a call may go on to a subject.
func (e *Engine[R]) enter(way *passage[R], to subject) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	way.subject = to
	p := e.pauses[to]
	switch {
	case p == nil, slices.Contains(way.passed, p):
		return true
	case p.closed():
		way.refuser = p
		return false
	case p.on:
		e.awaitProbe(p)
	}
	way.passed = append(way.passed, p)
	return true
}

// learn begins or ends pauses, by the result of a call. cause is nil if the call has got further than an outage would let it. newKey says
// that its key, or its batch, had not met the outage before. learn returns the pause that has refused the call, if any.
func (e *Engine[R]) learn(way *passage[R], cause error, newKey bool) *pause[R] {
	e.mu.Lock()
	defer e.mu.Unlock()
	gotThrough := cause == nil && way.refuser == nil
	for _, p := range way.passed {
		gotBeyond := p.subject != way.subject // from the whole handler to one of its routes
		if gotBeyond || gotThrough {
			e.end(p)
		}
	}
	if cause == nil || way.refuser != nil {
		return way.refuser
	}
	p := e.pauses[way.subject]
	if p == nil {
		p = &pause[R]{subject: way.subject}
		e.pauses[way.subject] = p
		e.hasPauses.Store(true)
	}
	p.cause = cause
	if newKey {
		p.keys++
	}
	if !p.on && p.keys >= outageKeys {
		e.awaitProbe(p)
	}
	return nil
}

// end removes a pause, and releases its lanes. The caller holds e.mu.
func (e *Engine[R]) end(p *pause[R]) {
	if e.pauses[p.subject] != p {
		return
	}
	delete(e.pauses, p.subject)
	if p.on {
		p.timer.Stop()
	}
	for _, h := range p.held {
		e.release(h)
	}
	p.on = false
	p.held = nil
}

// release makes a held lane ready. The caller holds e.mu.
func (e *Engine[R]) release(h heldLane[R]) {
	h.partition.setBack(h.lane, h.lane.setback, false)
	h.partition.ready.push(h.lane)
	e.list(h.partition)
	e.startWorker()
}

// awaitProbe pauses until the next probe. It does not wait for the last one, which may hang. The caller holds e.mu.
func (e *Engine[R]) awaitProbe(p *pause[R]) {
	p.on = true
	p.probe = false
	p.probes++
	e.schedule(p)
}

// schedule sets the timer that allows a probe, and releases one lane for it. The caller holds e.mu.
func (e *Engine[R]) schedule(p *pause[R]) {
	if p.timer != nil {
		p.timer.Stop()
	}
	p.timer = time.AfterFunc(e.cfg.delay(&setback{stalls: p.probes}), func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		p.probe = true
		if len(p.held) == 0 {
			return // the next record to arrive is the probe
		}
		i := p.nextProbe()
		e.release(p.held[i])
		p.held = slices.Delete(p.held, i, i+1)
		e.schedule(p) // that lane may never arrive, because its partition stops
	})
}

// nextProbe returns an index in held. Every second one is that of the newest lane that has not failed, so that a long row of records that
// all fail does not hide the healthy ones behind it.
func (p *pause[R]) nextProbe() int {
	if p.probes%2 == 0 {
		for i, h := range slices.Backward(p.held) {
			if h.lane.setback == nil {
				return i
			}
		}
	}
	return 0
}

// outage returns how many keys wait for something unavailable, and the cause of a pause that is on, if there is one. It also notices
// when calls need no passages any more.
func (e *Engine[R]) outage() (keys int, cause error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for p := range e.partitions {
		keys += p.stalled
	}
	if keys == 0 {
		e.hasPauses.Store(len(e.pauses) > 0)
		return 0, nil
	}
	for s, p := range e.pauses {
		if !p.on {
			continue
		}
		cause = p.cause
		if s.route.Type != "" {
			return keys, fmt.Errorf("events of type %q: %w", s.route.Type, cause)
		}
	}
	return keys, cause
}
