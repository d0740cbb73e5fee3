// Package engine decides which record is handled when, and what follows an error. It knows no broker, and does no I/O of its own.
//
// A broker's package begins an assignment with [Engine.Assign], brings records with [Partition.Receive], and ends it with [Engine.Stop] and
// [Partition.Close]. The engine calls back through a [Source].
//
// Read worker.go first, which has the loop, and then call.go and attempt.go.
//
// # Terms
//
//   - An item is a record that the engine has received. A lane is the queue of the items of one key.
//   - A worker is a goroutine that calls handlers. In one turn it takes lanes, handles their first items, and gives the lanes back.
//   - A setback says why the first item of a lane must be tried again. A failure uses an attempt. A stall, after Unavailable, uses none.
//   - A verdict is the decision to move a record to a retry topic or to the dead letters.
//
// # Modes
//
// Normally up to Config.Concurrency workers take the ready lanes, and partitions share them by time: see share.go. Three modes restrict that:
//
//   - In an outage, a pause holds the lanes of one handler, and lets single calls through as probes. See pause.go.
//   - After repeated crashes, records are isolated: each is handled while no other handler runs. See crash.go.
//   - While handlers are very quick, the engine is serial: one worker does all the work. See serial.go.
//
// # Rules
//
//   - Each assignment has its own state. What a handler returns after its assignment has ended changes nothing.
//   - A lane is in one place at a time: ready, with a worker, waiting for its timer, or held by a pause.
//   - One lock, Engine.mu, guards all partitions, lanes and pauses. A worker holds it between two turns, and never while a handler runs.
//   - The engine calls a Source without its lock, except for Describe, Clone and Resume, which must not block or call the engine.
package engine

import (
	"context"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// Source is a broker's side of one assignment. R is its type of record.
type Source[R any] interface {
	// Describe returns the key of a record, its place in the partition, and its bytes. A nil key has no order.
	Describe(r R) (key []byte, offset int64, size int)
	// Origin returns where a record was first read.
	Origin(r R) Origin
	// Name identifies a record within its partition, also in a later assignment. It has only letters and digits.
	Name(r R) string
	// Clone returns a record that keeps no memory of other records alive.
	Clone(r R) R

	// Call gives records to the handler. Unless that returns nil, the items must afterwards have their records as they were received.
	Call(call *Call[R]) error
	// Forward writes a record to the verdict's topic, and waits until the broker has stored it.
	Forward(ctx context.Context, r R, v *Verdict) error
	// Finish says that a record was handled or forwarded. The next one of its key begins afterwards.
	Finish(r R)
	// Save stores [Partition.Note] in the broker, and waits for that.
	Save(ctx context.Context) error
	// Resume says that a partition that was full has room again.
	Resume()
}

// Origin says where a record was first read, for logs, hooks and dead letters.
type Origin struct {
	Topic     string
	Partition int32
	Offset    int64
	Time      time.Time
	Attempts  int    // used up before it came to its retry topic
	Replays   int    // how often it has come back from the dead letters; see [HeaderReplays]
	ID        string // of the event, for logs, if the broker has no offsets that last
}

// Engine runs the handlers of one consumer.
type Engine[R any] struct {
	Log *Journal

	cfg    Config
	seed   maphash.Seed // for the hashes of keys
	health health       // has its own lock
	// created lets an item keep a reading of the monotonic clock in eight bytes.
	created time.Time

	// seeking counts the workers that are about to take mu and look for work. While there is one, no other needs to be started.
	seeking atomic.Int32
	// hasPauses lets a call skip mu while pauses is empty. It is set with the first pause, and cleared by a later check of the health.
	hasPauses atomic.Bool

	// mu guards all following fields.
	mu sync.Mutex
	// partitions has each assignment from Assign until its Close.
	partitions map[*Partition[R]]bool
	// ready has each partition with ready lanes once, unless it is stopping.
	ready []*Partition[R]
	// slice is the latest time slice, or nil.
	slice *timeSlice
	// usedByChosen is the highest Partition.used with which a partition has got a worker.
	usedByChosen time.Duration
	// workers has all workers so far, at most Config.Concurrency. idle has those of them that have no goroutine now.
	workers, idle []*worker[R]
	// pauses has an entry for each target that has found something unavailable, and has not got further since.
	pauses map[target]*pause[R]
	// mayIsolate is false if no partition isolates its records, so that workers need not search for one.
	mayIsolate bool
	// alone is the worker that has an isolated record, or nil. No other turn begins meanwhile.
	alone *worker[R]
	// serial says that one worker is enough. The timer serialEnd clears it, and is nil until its first use.
	serial    bool
	serialEnd *time.Timer
	// returns counts the turns that have finished an item, or have set worker.reached. If it stands still, the handlers may hang.
	returns uint64
}

// New returns an Engine for a configuration that has passed [Config.Complete].
func New[R any](cfg Config) *Engine[R] {
	return &Engine[R]{
		Log: &Journal{log: cfg.Log.With("group", cfg.Group), lines: map[string]*line{}, types: map[string]bool{}},
		cfg: cfg, seed: maphash.MakeSeed(), health: health{verdict: errNotRunning}, created: time.Now(),
		partitions: map[*Partition[R]]bool{}, pauses: map[target]*pause[R]{},
	}
}

// Assignment says which partition an instance has got.
type Assignment[R any] struct {
	Topic     string
	Partition int32
	Source    Source[R]

	// Left is the note that the last assignment has left in the broker. It is empty after an orderly end.
	Left string
	// Tier is the number of the retry topic, from 1. It is 0 for other topics.
	Tier int
	// Admit, if it is not nil, returns why the handler must not get a record now. Records then come without batches.
	Admit func(R) error
}

// Assign begins an assignment. Its handlers get the values of ctx.
func (e *Engine[R]) Assign(ctx context.Context, a Assignment[R]) *Partition[R] {
	p := &Partition[R]{engine: e, topic: a.Topic, number: a.Partition, source: a.Source, tier: a.Tier, admit: a.Admit, highest: -1}
	p.index.buckets = make([]*lane[R], 1)
	p.idle = make(chan struct{})
	p.recovery = recoveryFrom(a.Left, e.cfg.Concurrency)
	p.ctx, p.cancel = context.WithCancelCause(scope.WithSkipped(ctx, e.Log.skipped))
	e.mu.Lock()
	defer e.mu.Unlock()
	e.partitions[p] = true
	if p.recovery.isolates() {
		e.mayIsolate = true
		time.AfterFunc(recoveryTime, func() { e.endRecovery(p) })
	}
	return p
}

// Announce tells the hooks that a partition has come or gone.
func (e *Engine[R]) Announce(change subscribe.Change, topic string, partition int32) {
	for _, h := range e.cfg.Hooks {
		if h.Rebalance != nil {
			h.Rebalance(subscribe.Rebalance{Group: e.cfg.Group, Topic: topic, Partition: partition, Change: change})
		}
	}
}

// Stop begins no further record of these partitions, and waits until the running handlers have returned. At the deadline their contexts
// end with the cause, and they get another second. It returns how many keys are still being handled then.
func (e *Engine[R]) Stop(stopping []*Partition[R], cause error, deadline <-chan struct{}) (running int) {
	e.mu.Lock()
	for _, p := range stopping {
		p.stopping.Store(true)
		e.unlist(p)
		p.signalIdle()
	}
	e.mu.Unlock()

	await(stopping, deadline)
	for _, p := range stopping {
		p.cancel(cause)
	}
	await(stopping, After(grace))
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, p := range stopping {
		running += p.running
	}
	return running
}

// grace is what a handler gets to return after its context has ended.
const grace = time.Second

// After returns a channel that is closed after a time.
func After(d time.Duration) <-chan struct{} {
	done := make(chan struct{})
	time.AfterFunc(d, func() { close(done) })
	return done
}

// Wait returns after a time, or when ctx ends.
func Wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func await[R any](partitions []*Partition[R], deadline <-chan struct{}) {
	for _, p := range partitions {
		select {
		case <-p.idle:
		case <-deadline:
		}
	}
}

func (at Origin) attributes() []any {
	all := []any{"topic", at.Topic, "partition", at.Partition, "offset", at.Offset}
	if at.ID != "" {
		all = append(all, "id", at.ID)
	}
	return all
}
