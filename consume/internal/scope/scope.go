// Package scope connects one call of a handler with the wrappers in it, such as the router and the inbox. They find it in the context.
package scope

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// These causes end contexts. The package subscribe exports the first.
var (
	ErrTimeout       = errors.New("consume: the handler has exceeded its time limit")
	ErrNoTransaction = errors.New("consume: no transaction within Config.Timeout: the database is slow, " +
		"another transaction holds a lock, or the pool is smaller than Config.Concurrency")
)

// Route names a handler of a router.
type Route struct {
	Topic, Type string
	Tombstones  bool
}

// Finding is what a wrapper has found out about a record.
type Finding uint8

// The findings. They count if the handler returns nil.
const (
	Nothing Finding = iota
	Duplicate
	Skipped
)

// Scope is one call of a handler. It is nil if no option needs it, and the methods for wrappers allow that.
type Scope struct {
	Timeout time.Duration
	Size    int              // how many records the handler gets
	Records any              // those records, if a wrapper has to find their indexes
	Gate    func(Route) bool // see Enter; nil lets all pass

	assignment context.Context // without the timeout
	ends       []func(error)

	mu       sync.Mutex
	findings []Finding
}

type (
	scopeKey   struct{}
	skippedKey struct{}
)

// Of returns the scope of a handler's context.
func Of(ctx context.Context) *Scope {
	s, _ := ctx.Value(scopeKey{}).(*Scope)
	return s
}

// Hook runs before a handler. It returns the context for it, and nil or a function for its result.
type Hook = func(context.Context) (context.Context, func(error))

// Begin returns the context of the handler.
func (s *Scope) Begin(assignment context.Context, hooks []Hook) context.Context {
	s.assignment = assignment
	ctx := context.WithValue(assignment, scopeKey{}, s)
	for _, hook := range hooks {
		var end func(error)
		ctx, end = hook(ctx)
		if end != nil {
			s.ends = append(s.ends, end)
		}
	}
	if s.Timeout == 0 {
		return ctx
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.Timeout, ErrTimeout)
	s.ends = append(s.ends, func(error) { cancel() })
	return ctx
}

// End gives the handler's result to the hooks.
func (s *Scope) End(err error) {
	if s != nil {
		for _, end := range slices.Backward(s.ends) {
			end(err)
		}
	}
}

// Enter reports whether a router may call the handler of a route now. It may not while that handler pauses.
func (s *Scope) Enter(route Route) bool { return s == nil || s.Gate == nil || s.Gate(route) }

// Note stores a finding about the record at an index. If the index is negative, it applies only if the call has one record.
func (s *Scope) Note(index int, f Finding) {
	if s == nil || index < 0 && s.Size > 1 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.findings == nil {
		s.findings = make([]Finding, s.Size)
	}
	s.findings[max(index, 0)] = f
}

// Finding returns what was noted about a record.
func (s *Scope) Finding(index int) Finding {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.findings == nil {
		return Nothing
	}
	return s.findings[index]
}

// WithSkipped returns a context in which [Skip] calls skipped.
func WithSkipped(ctx context.Context, skipped func(ctx context.Context, topic, eventType string)) context.Context {
	return context.WithValue(ctx, skippedKey{}, skipped)
}

// Skip says that a router has no handler for an event.
func Skip(ctx context.Context, topic, eventType string) {
	Of(ctx).Note(-1, Skipped)
	if skipped, ok := ctx.Value(skippedKey{}).(func(context.Context, string, string)); ok {
		skipped(ctx, topic, eventType)
	}
}

// timeoutKey tells the module inbox the timeout, from which it derives the limits of its transaction. The type is
// unnamed, so both modules have the same without importing each other.
type timeoutKey = struct{ WalferryTimeout struct{} }

// Twice gives the timeout to the wait for a transaction, and again to the work in it. outer is the context of the transaction, and work
// starts the second timeout.
func (s *Scope) Twice(ctx context.Context) (outer context.Context, work func() context.Context, end func()) {
	if s == nil || s.Timeout == 0 {
		return ctx, func() context.Context { return ctx }, func() {}
	}
	untimed, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	outer, expire := context.WithCancelCause(context.WithValue(untimed, timeoutKey{}, s.Timeout))
	var working atomic.Bool
	stopFirst := context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); !errors.Is(cause, ErrTimeout) {
			cancel(cause)
		} else if !working.Load() {
			expire(ErrNoTransaction)
		}
	})
	stopSecond := context.AfterFunc(s.assignment, func() { cancel(context.Cause(s.assignment)) })
	var stopExpiry atomic.Pointer[func() bool]
	work = sync.OnceValue(func() context.Context {
		working.Store(true)
		inner, stop := context.WithTimeoutCause(untimed, s.Timeout, ErrTimeout)
		stopExpiry.Store(new(context.AfterFunc(inner, func() { expire(inner.Err()); stop() })))
		return inner
	})
	return outer, work, func() {
		stopFirst()
		stopSecond()
		if stop := stopExpiry.Load(); stop != nil { // otherwise cancel would start a goroutine for each event
			(*stop)()
		}
		cancel(nil)
	}
}
