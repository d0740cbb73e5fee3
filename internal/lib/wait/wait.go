// Package wait has the ways to wait that end with a context.
package wait

import (
	"context"
	"sync"
	"time"
)

// For waits for d, or until ctx ends.
func For(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// Background runs each function in a goroutine until end is called. end waits until all have returned. fail gets their errors.
func Background(ctx context.Context, fail func(error), run ...func(context.Context) error) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, f := range run {
		wg.Go(func() {
			if err := f(ctx); err != nil {
				fail(err)
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

// Wake wakes the goroutine that waits for c, unless a signal is pending. c must have a buffer.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Each calls do for all items concurrently, and returns the results in the order of the items.
func Each[T, R any](items []T, do func(T) R) []R {
	results := make([]R, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { results[i] = do(item) })
	}
	wg.Wait()
	return results
}
