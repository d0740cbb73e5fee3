package consume

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var errExited = errors.New("consume: the handler has ended its goroutine with runtime.Goexit, as t.Fatal does")

// call gives items to the handler, and notes the result in them and in the worker. That is deferred, so it also follows runtime.Goexit.
func (c *Consumer) call(w *worker, items []*item, before setback) {
	var one [1]kgo.Record // on the stack, a copy costs the garbage collector nothing
	one[0] = *items[0].record
	fetched := one[:]
	for i, it := range items {
		if i > 0 {
			fetched = append(fetched, *it.record)
		}
		if i == len(w.backups) {
			w.backups = append(w.backups, backup{})
		}
		w.backups[i].save(it.record, it.size)
	}
	if len(w.backups) > len(items) { // the others would keep old fetches alive
		clear(w.backups[len(items):])
		w.backups = w.backups[:len(items)]
	}
	var s *scope
	err := errExited
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
		s.end(err)
		for i, it := range items {
			if err != nil {
				it.record, it.copied = clone(w.backups[i].restore(fetched[i])), true
			} else if it.done.Store(true); len(c.cfg.Hooks) > 0 {
				c.report(w.partition.view(w.backups[i].restore(fetched[i])), s.outcome(i), nil)
			}
			if it.size > 8<<10 {
				w.backups[i] = backup{}
			}
		}
		if err != nil {
			c.failed(w, items, before, err)
		} else if !w.doubt || len(items) > 1 || s.outcome(0) != Skipped {
			w.reached = true
		}
	}()
	ctx, r := w.partition.ctx, w.partition.view(items[0].record)
	if r.Context != nil && len(items) == 1 {
		ctx = withValues{ctx, context.WithoutCancel(r.Context)}
	}
	if c.handleBatch != nil || c.cfg.Timeout > 0 || len(c.cfg.Hooks) > 0 || w.doubt {
		s = &scope{assignment: ctx, timeout: c.cfg.Timeout, records: append(make([]*kgo.Record, 0, len(items)), r)}
		for _, it := range items[1:] {
			s.records = append(s.records, it.record)
		}
		ctx = s.begin(&c.cfg)
	}
	if c.handleBatch != nil {
		err = c.handleBatch(ctx, slices.Clone(s.records))
	} else {
		err = c.handle(ctx, r)
	}
}

// withValues adds the values of a record's context, where hooks of the client put the trace.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}

// scope is one call of a handler. The wrappers of this package find it in the context. It is nil if no option needs it.
type scope struct {
	assignment context.Context // without the timeout
	timeout    time.Duration
	records    []*kgo.Record
	ends       []func(error)

	mu       sync.Mutex
	outcomes map[*kgo.Record]Outcome
}

type scopeKey struct{}

func scopeOf(ctx context.Context) *scope {
	s, _ := ctx.Value(scopeKey{}).(*scope)
	return s
}

// begin returns the context of the handler.
func (s *scope) begin(cfg *Config) context.Context {
	ctx := context.WithValue(s.assignment, scopeKey{}, s)
	for _, h := range cfg.Hooks {
		if h.Call != nil {
			var end func(error)
			if ctx, end = h.Call(ctx, cfg.Group, s.records); end != nil {
				s.ends = append(s.ends, end)
			}
		}
	}
	if s.timeout == 0 {
		return ctx
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.timeout, ErrTimeout)
	s.ends = append(s.ends, func(error) { cancel() })
	return ctx
}

func (s *scope) end(err error) {
	if s != nil {
		for _, end := range slices.Backward(s.ends) {
			end(err)
		}
	}
}

// note says what it means for r if the handler returns nil. Outside of a batch, r does not matter.
func (s *scope) note(r *kgo.Record, o Outcome) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.records) == 1 {
		r = s.records[0]
	}
	if s.outcomes == nil {
		s.outcomes = map[*kgo.Record]Outcome{}
	}
	s.outcomes[r] = o
}

func (s *scope) outcome(i int) Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o, ok := s.outcomes[s.records[i]]; ok {
		return o
	}
	return Handled
}

// twice gives the timeout to the wait for a transaction, and again to the work in it. outer is the context of the transaction, and work
// starts the second timeout.
func (s *scope) twice(ctx context.Context) (outer context.Context, work func() context.Context, end func()) {
	if s == nil || s.timeout == 0 {
		return ctx, func() context.Context { return ctx }, func() {}
	}
	untimed, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	outer, expire := context.WithCancelCause(untimed)
	var working atomic.Bool
	stopFirst := context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); !errors.Is(cause, ErrTimeout) {
			cancel(cause)
		} else if !working.Load() {
			expire(errNoTransaction)
		}
	})
	stopSecond := context.AfterFunc(s.assignment, func() { cancel(context.Cause(s.assignment)) })
	work = sync.OnceValue(func() context.Context {
		working.Store(true)
		inner, stop := context.WithTimeoutCause(untimed, s.timeout, ErrTimeout)
		context.AfterFunc(inner, func() { expire(inner.Err()); stop() })
		return inner
	})
	return outer, work, func() { stopFirst(); stopSecond(); cancel(nil) }
}
