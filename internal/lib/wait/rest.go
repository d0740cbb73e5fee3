package wait

import (
	"context"
	"sync/atomic"
	"time"
)

type restsKey struct{}

// CountRests returns a context for a task, and a function that says how long the task has been in Rest.
func CountRests(ctx context.Context) (_ context.Context, rested func() time.Duration) {
	var total atomic.Int64
	return context.WithValue(ctx, restsKey{}, &total), func() time.Duration { return time.Duration(total.Load()) }
}

// Rest is For, for a pause by which a task spares a server.
func Rest(ctx context.Context, d time.Duration) {
	began := time.Now()
	For(ctx, d)
	if total, counted := ctx.Value(restsKey{}).(*atomic.Int64); counted {
		total.Add(int64(time.Since(began)))
	}
}
