package engine

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// Call is what a [Source] needs for one call of the handler.
type Call[R any] struct {
	Ctx   context.Context // of the assignment
	Items []*Item[R]
	// Scope makes the context of the handler from Ctx. It is nil if no option needs it.
	Scope *scope.Scope
	// Memory belongs to the Source, and lasts until the next call of the same worker.
	Memory any
}

var errExited = errors.New("consume: the handler has ended its goroutine with runtime.Goexit, as t.Fatal does")

var outcomes = [...]subscribe.Outcome{scope.Nothing: subscribe.Handled, scope.Duplicate: subscribe.Duplicate, scope.Skipped: subscribe.Skipped}

// call gives items to the handler, and notes the result in them and in the worker. That is deferred, so it also follows runtime.Goexit.
func (e *Engine[R]) call(w *worker[R], items []*Item[R], before setback) {
	p := w.partition
	var path *callPath[R]
	if e.hasPauses.Load() {
		path = new(callPath[R])
		if !e.admit(path, wholeHandler) {
			w.holder = path.refusedBy
			return
		}
	}
	var origins []Origin // the handler may change its records
	if len(e.cfg.Hooks) > 0 {
		for _, it := range items {
			origins = append(origins, p.source.Origin(it.Record))
		}
	}
	var s *scope.Scope
	optionNeedsScope := e.cfg.Batches || e.cfg.Timeout > 0 || len(e.cfg.Hooks) > 0
	if path != nil || optionNeedsScope {
		s, path = e.scopeFor(len(items), path)
	}
	err := errExited
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
		s.End(err)
		if err != nil {
			e.failed(w, items, before, path, err)
			return
		}
		w.reached = true
		if path != nil && e.hasPauses.Load() {
			e.recordResult(path, nil, false)
		}
		for i, it := range items {
			p.source.Finish(it.Record)
			it.done.Store(true)
			if origins != nil {
				e.report(origins[i], outcomes[s.Finding(i)], nil)
			}
		}
	}()
	w.call.Ctx = p.ctx
	w.call.Items = items
	w.call.Scope = s
	err = p.source.Call(&w.call)
}

// scopeFor returns the scope of a call, and its path, which may be new. A batch has events of many routes, so it pauses as a whole.
func (e *Engine[R]) scopeFor(size int, path *callPath[R]) (*scope.Scope, *callPath[R]) {
	if path == nil {
		path = new(callPath[R])
	}
	s := &scope.Scope{Timeout: e.cfg.Timeout, Size: size}
	if !e.cfg.Batches {
		s.Gate = func(route scope.Route) bool { return e.admit(path, target{isRoute: true, route: route}) }
	}
	return s, path
}

func (e *Engine[R]) report(at Origin, o subscribe.Outcome, err error) {
	for _, h := range e.cfg.Hooks {
		if h.Result != nil {
			h.Result(subscribe.Result{Group: e.cfg.Group, Topic: at.Topic, Partition: at.Partition, Offset: at.Offset, Outcome: o, Err: err})
		}
	}
}
