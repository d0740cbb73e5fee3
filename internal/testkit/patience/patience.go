// Package patience limits a wait by the time without progress, so that a slow machine does not fail a test.
package patience

import (
	"context"
	"fmt"
	"time"
)

// totalFactor limits the whole wait to a multiple of the time without progress. Something that only looks like progress, such as a timestamp,
// would otherwise keep it going.
const totalFactor = 5

// Watch follows one wait.
type Watch struct {
	limit        time.Duration
	began, moved time.Time
	seen         map[string]bool
}

// New starts a wait that may go without progress for limit.
func New(limit time.Duration) *Watch {
	now := time.Now()
	return &Watch{limit: limit, began: now, moved: now, seen: map[string]bool{}}
}

// Observe takes the present state of what is awaited. A state that has not been seen before is progress. It returns an error when the wait
// should be given up.
func (w *Watch) Observe(state string) error {
	if !w.seen[state] {
		w.seen[state], w.moved = true, time.Now()
	}
	switch {
	case time.Since(w.moved) >= w.limit:
		return fmt.Errorf("no progress for %v", w.limit)
	case time.Since(w.began) >= totalFactor*w.limit:
		return fmt.Errorf("no end after %v", totalFactor*w.limit)
	}
	return nil
}

// Context returns a context that ends when a Watch gives up. It calls state once a second, from another goroutine.
func Context(ctx context.Context, limit time.Duration, state func() string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		watch, tick := New(limit), time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			if err := watch.Observe(state()); err != nil {
				cancel(err)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
