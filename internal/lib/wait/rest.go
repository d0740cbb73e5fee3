package wait

import (
	"context"
	"sync/atomic"
	"time"
)

// Rests adds up the pauses by which a task spares a server.
// A nil *Rests pauses without counting.
type Rests struct{ total atomic.Int64 }

// Rest is For, and counts the pause.
func (r *Rests) Rest(ctx context.Context, d time.Duration) {
	began := time.Now()
	For(ctx, d)
	if r != nil {
		r.total.Add(int64(time.Since(began)))
	}
}

// Total returns how long the task has rested.
func (r *Rests) Total() time.Duration { return time.Duration(r.total.Load()) }
