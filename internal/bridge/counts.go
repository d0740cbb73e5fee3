package bridge

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
)

const (
	// While letters are open, or the bridge makes new ones, they are looked at every countWhenBusy. Otherwise only a command can add any.
	countWhenBusy, countWhenIdle = 2 * time.Second, time.Minute
	// countPauseFactor is how many times as long as a count took the bridge waits before the next.
	countPauseFactor = 10
)

// countLetters keeps Status.Undelivered up to date until ctx ends, also while the bridge has halted.
func (b *Bridge) countLetters(ctx context.Context) error {
	if !b.options.CountDeadLetters || b.out.DB.Letters == nil {
		return nil
	}
	var (
		found   *monitor.Undelivered
		oldest  *[]state.Letter
		version string
		looked  time.Time
		changed = time.Now() // a new letter may take a while to be stored
	)
	for made := int64(0); ctx.Err() == nil; wait.Tick(ctx, countWhenBusy) {
		if n := monitor.Count(b.monitor.DeadLetters); n != made {
			made, changed = n, time.Now()
		}
		madeRecently := time.Since(changed) <= 5*countWhenBusy
		hasOpenLetters := found != nil && found.DeadLetters != 0
		idleCountIsDue := time.Since(looked) >= countWhenIdle
		if !madeRecently && !hasOpenLetters && !idleCountIsDue {
			continue
		}
		now, err := b.out.DB.Letters.Version(ctx)
		looked = time.Now()
		if err == nil && (found == nil || now != version) {
			var counts delivery.LetterCounts
			counts, err = delivery.Count(ctx, b.out.DB, nil)
			found, version = &monitor.Undelivered{DeadLetters: counts.Open, ParkedKeys: len(counts.Keys)}, now
			oldest = new(counts.Oldest)
		}
		if err != nil {
			found, oldest = nil, nil
			b.options.Log.Debug().Err(err).Msg("dead letters cannot be counted")
		}
		b.monitor.Update(func(r *monitor.Record) { r.Undelivered, r.Local.Letters = found, oldest })
		wait.For(ctx, min(countPauseFactor*time.Since(looked), 5*countWhenIdle))
	}
	return nil
}
