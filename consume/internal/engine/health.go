package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// WatchInterval is the time between two checks of [Engine.Watch].
const WatchInterval = 2 * time.Second

const (
	// tolerance is how long a condition may last before it is logged. Joining a group takes seconds, and so do some handlers.
	tolerance = 5 * time.Second
	// hangLimit is how long no handler may return before the consumer is not ready, unless Config.Timeout is longer.
	hangLimit = 30 * time.Second

	logNotReady    = "consume: the consumer is not ready"
	logUnavailable = "consume: something that the handler needs is unavailable; records wait, and use up no attempts"
)

var errNotRunning = errors.New("the consumer is not running")

// health has the result of the last check.
type health struct {
	warned atomic.Bool // the log says that the consumer is not consuming

	mu      sync.Mutex
	verdict error
}

func (h *health) set(verdict error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.verdict = verdict
}

// Ready returns nil if the consumer is consuming, and else why not.
func (e *Engine[R]) Ready() error {
	e.health.mu.Lock()
	err := e.health.verdict
	e.health.mu.Unlock()
	if err == nil {
		_, err = e.outage()
	}
	if err != nil {
		return fmt.Errorf("consume: not ready: %w", err)
	}
	return nil
}

// watcher finds out why a consumer is not consuming, and says so.
type watcher[R any] struct {
	*Engine[R]
	returns                          uint64 // of handlers
	lastReady, lastStall, lastReturn time.Time
}

// Watch keeps [Engine.Ready] and the log up to date until ctx ends. It calls check at intervals and after each signal on look. check returns
// why no records can arrive from the broker, which has that name.
func (e *Engine[R]) Watch(ctx context.Context, broker string, look <-chan struct{}, check func(context.Context) error) {
	w := watcher[R]{Engine: e, lastReady: time.Now(), lastReturn: time.Now()}
	e.health.set(fmt.Errorf("the consumer is connecting to %s", broker))
	defer e.health.set(errNotRunning)
	tick := time.NewTicker(WatchInterval)
	defer tick.Stop()
	for {
		err := cmp.Or(check(ctx), w.handlers(ctx))
		if ctx.Err() != nil {
			return
		}
		e.Log.Flush(ctx, logPeriod)
		w.conclude(ctx, err)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-look:
		}
	}
}

func (w *watcher[R]) conclude(ctx context.Context, err error) {
	w.health.set(err)
	if stalled, _ := w.outage(); stalled > 0 {
		w.lastStall = time.Now()
	}
	if err != nil {
		if time.Since(w.lastReady) > tolerance && w.Log.State(ctx, slog.LevelWarn, logNotReady, "error", err) {
			w.health.warned.Store(true)
		}
		return
	}
	w.lastReady = time.Now()
	if time.Since(w.lastStall) > tolerance && w.health.warned.Swap(false) {
		w.Log.forget(logNotReady, logUnavailable)
		w.Log.Event(ctx, slog.LevelInfo, "consume: the consumer is ready again")
	}
}

// handlers logs what holds records up, and returns an error if all handlers hang.
func (w *watcher[R]) handlers(ctx context.Context) error {
	v := w.inspect()
	if v.blocked != nil {
		w.Log.State(ctx, slog.LevelWarn, "consume: a partition is not read, because too many of its records wait for another attempt",
			"topic", v.blocked.topic, "partition", v.blocked.number)
	}
	if v.slow > 0 {
		w.Log.State(ctx, slog.LevelWarn, "consume: handlers have not returned; they may wait for a lock, or for a pool that is not larger than Config.Concurrency",
			"handlers", v.slow, "topic", v.slowest.topic, "partition", v.slowest.number, "offset", v.offset, "for", v.age.Round(time.Second))
	}
	if v.returns != w.returns {
		w.returns = v.returns
		w.lastReturn = time.Now()
	}
	if silent := min(time.Since(w.lastReturn), v.age); silent > max(hangLimit, w.cfg.Timeout) {
		return fmt.Errorf("no handler has returned for %v", silent.Round(time.Second))
	}
	return nil
}

// inspection is what the watcher sees in the engine.
type inspection[R any] struct {
	returns uint64
	blocked *Partition[R] // a partition that is full of records that have failed

	slow    int // handlers that have run for longer than the tolerance
	slowest *Partition[R]
	offset  int64
	age     time.Duration
}

// inspect compares each worker's record with that of the last inspection, so that workers need not read the clock.
func (e *Engine[R]) inspect() (v inspection[R]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	v.returns = e.returns
	for p := range e.partitions {
		hasOnlyFailures := p.active.records == 0 && p.stalled == 0
		if p.full && hasOnlyFailures && p.tier == 0 {
			v.blocked = p
		}
	}
	for _, w := range e.workers {
		i := slices.IndexFunc(w.items, func(it *Item[R]) bool { return !it.done.Load() })
		if i < 0 {
			continue
		}
		if w.seen != w.items[i] {
			w.seen = w.items[i]
			w.seenSince = time.Now()
		}
		if age := time.Since(w.seenSince); age > tolerance {
			v.slow++
			if age > v.age {
				v.slowest = w.partition
				v.offset = w.seen.offset
				v.age = age
			}
		}
	}
	return v
}

// Leftovers returns an error if a partition counts records, bytes or keys. Tests call it when all records are finished.
func (e *Engine[R]) Leftovers() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for p := range e.partitions {
		hasLoad := p.active != (load{}) || p.waiting != (load{})
		if hasLoad || p.stalled != 0 || p.index.lanes > 0 {
			return fmt.Errorf("%+v are active, %+v wait, %d are stalled, in %d lanes", p.active, p.waiting, p.stalled, p.index.lanes)
		}
	}
	return nil
}
