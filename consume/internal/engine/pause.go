package engine

import (
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/consume/internal/scope"
)

// If a handler's database is down, every record fails. Retrying each of them by
// itself would flood the database and the log. So the engine has a circuit
// breaker, which it calls a pause:
//
//  1. A call fails because something is unavailable. From then on, a pause
//     counts the keys that fail in that way.
//  2. At outageKeys keys, the pause begins to block. It refuses calls, and
//     holds their lanes.
//  3. After each backoff, it lets one call through as a probe.
//  4. The first call that gets past the outage ends the pause, and all its
//     lanes continue.
//
// A call meets up to two pauses: that of the whole handler, and then that of
// its route in a router. So an outage that concerns one type of event does not
// stop the others.

const (
	// outageKeys is how many keys in a row must find something unavailable
	// before other keys wait too. So one key cannot stop a handler.
	outageKeys = 5
	// longestStall limits the backoff between two probes, and so how late the
	// end of an outage is noticed.
	longestStall = 5 * time.Second
)

// target is what a pause protects: one route of a router, or the whole handler.
type target struct {
	isRoute bool
	route   scope.Route
}

// wholeHandler is the target that every call passes first.
var wholeHandler = target{}

// pauseState says what a pause does with a call.
type pauseState uint8

const (
	counting pauseState = iota // all calls pass, and the consumer is ready
	blocking                   // calls are refused
	probing                    // the next call passes, and then it blocks again
	ended                      // it is no longer in Engine.pauses
)

// pause keeps calls from a target during an outage. Engine.mu guards its
// fields.
type pause[R any] struct {
	target target
	state  pauseState
	// cause is the latest error.
	cause error
	// failedKeys counts the keys that have met the outage. A batch counts as
	// one.
	failedKeys int
	// rounds counts how often it has begun to block. The backoff grows with it.
	rounds int
	// timer allows the next probe. It is nil while the pause is counting.
	timer *time.Timer
	// held has the lanes whose calls were refused, the oldest first.
	held []heldLane[R]
}

type heldLane[R any] struct {
	partition *Partition[R]
	lane      *lane[R]
}

// blocks reports whether p refuses the next call.
func (p *pause[R]) blocks() bool { return p.state == blocking }

// isOutage reports whether p has counted enough keys to hold others back.
func (p *pause[R]) isOutage() bool { return p.state == blocking || p.state == probing }

// callPath records which pauses one call has met.
//
// To save an allocation, a call may have no path while there is no pause. If it
// fails, the whole handler is blamed, until a later call names its route.
type callPath[R any] struct {
	// reached is the last target that the call has asked for.
	reached target
	// passed are the pauses that have let it through. Its result can end only
	// these: a call that began before an outage says nothing about its end.
	passed []*pause[R]
	// refusedBy is the pause that has stopped the call, or nil.
	refusedBy *pause[R]
}

// admit reports whether a call may go on to a target, and notes that in its
// path.
func (e *Engine[R]) admit(path *callPath[R], to target) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	path.reached = to
	p := e.pauses[to]
	if p == nil || slices.Contains(path.passed, p) {
		return true
	}
	switch p.state {
	case blocking:
		path.refusedBy = p
		return false
	case probing:
		// This call is the probe. It may hang, so the timer of the next probe
		// starts now, and not when the call returns.
		e.block(p)
	}
	path.passed = append(path.passed, p)
	return true
}

// recordResult begins or ends pauses after a call. It returns the pause that
// has refused the call, or nil.
//
// unavailable is the call's error if that is a sign of an outage, and nil after
// any other result. isNewKey says that the call's key, or its batch, had not
// met the outage before.
func (e *Engine[R]) recordResult(path *callPath[R], unavailable error, isNewKey bool) *pause[R] {
	e.mu.Lock()
	defer e.mu.Unlock()
	metNoOutage := unavailable == nil && path.refusedBy == nil
	for _, p := range path.passed {
		// A call that has reached a route shows that the handler as a whole
		// works, whatever has become of the call there.
		reachedLaterTarget := p.target != path.reached
		if metNoOutage || reachedLaterTarget {
			e.endPause(p)
		}
	}
	if path.refusedBy != nil {
		return path.refusedBy
	}
	if unavailable != nil {
		e.countFailure(path.reached, unavailable, isNewKey)
	}
	return nil
}

// countFailure notes that a target was unavailable. The caller holds e.mu.
func (e *Engine[R]) countFailure(of target, cause error, isNewKey bool) {
	p := e.pauses[of]
	if p == nil {
		p = &pause[R]{target: of}
		e.pauses[of] = p
		e.hasPauses.Store(true)
	}
	p.cause = cause
	if isNewKey {
		p.failedKeys++
	}
	if p.state == counting && p.failedKeys >= outageKeys {
		e.block(p)
	}
}

// block makes p refuse calls until its next probe. The caller holds e.mu.
func (e *Engine[R]) block(p *pause[R]) {
	p.state = blocking
	p.rounds++
	e.scheduleProbe(p)
}

// scheduleProbe starts the timer of p again. The caller holds e.mu.
func (e *Engine[R]) scheduleProbe(p *pause[R]) {
	if p.timer != nil {
		p.timer.Stop()
	}
	backoff := e.cfg.delay(&setback{stalls: p.rounds})
	p.timer = time.AfterFunc(backoff, func() { e.allowProbe(p) })
}

// allowProbe lets the next call through p, and releases one lane to make it.
func (e *Engine[R]) allowProbe(p *pause[R]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p.state == ended {
		return
	}
	p.state = probing
	if len(p.held) == 0 {
		return // the next record that arrives is the probe
	}
	i := p.chooseProbe()
	e.release(p.held[i])
	p.held = slices.Delete(p.held, i, i+1)
	// That lane never makes its call if its partition stops. So the timer runs
	// on, and then releases another one.
	e.scheduleProbe(p)
}

// chooseProbe returns the index in p.held of the lane for the next probe.
//
// That is usually the oldest lane. But its record may be one that always fails,
// and many such records may follow. So every second probe is the newest lane
// that has not failed yet.
func (p *pause[R]) chooseProbe() int {
	const oldest = 0
	if p.rounds%2 == 1 {
		return oldest
	}
	for i, h := range slices.Backward(p.held) {
		if h.lane.setback == nil {
			return i
		}
	}
	return oldest
}

// endPause removes a pause, and releases its lanes. The caller holds e.mu.
func (e *Engine[R]) endPause(p *pause[R]) {
	if p.state == ended {
		return
	}
	p.state = ended
	delete(e.pauses, p.target)
	if p.timer != nil {
		p.timer.Stop()
	}
	for _, h := range p.held {
		e.release(h)
	}
	p.held = nil
}

// release makes a held lane ready for a worker. The caller holds e.mu.
func (e *Engine[R]) release(h heldLane[R]) {
	h.partition.setBack(h.lane, h.lane.setback, false)
	h.partition.ready.push(h.lane)
	e.list(h.partition)
	e.startWorker()
}

// outage returns how many keys wait for something that is unavailable. cause is
// the error of a pause that holds keys back, or nil if there is none. A pause
// of one type of event is preferred, because its error can name that type.
//
// The health check calls it regularly, so it also clears e.hasPauses.
func (e *Engine[R]) outage() (keys int, cause error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for partition := range e.partitions {
		keys += partition.stalled
	}
	if keys == 0 {
		e.hasPauses.Store(len(e.pauses) > 0)
		return 0, nil
	}
	for _, p := range e.pauses {
		if !p.isOutage() {
			continue
		}
		if eventType := p.target.route.Type; eventType != "" {
			return keys, fmt.Errorf("events of type %q: %w", eventType, p.cause)
		}
		cause = p.cause
	}
	return keys, cause
}
