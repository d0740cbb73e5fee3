package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Next returns a channel that gets the time when the clock reaches the next multiple of d. Loops that wait for it wake the process
// together. Each separate timer wakes several threads, which costs more than a look at memory does.
func Next(d time.Duration) <-chan time.Time { return time.After(untilMultiple(d)) }

// Tick waits for Next(d), or until ctx ends.
func Tick(ctx context.Context, d time.Duration) { For(ctx, untilMultiple(d)) }

func untilMultiple(d time.Duration) time.Duration {
	return d - time.Duration(time.Now().UnixNano())%d
}

const (
	busyPeriod = 100 * time.Millisecond
	// IdlePeriod is how often an idle process wakes. The periods of Next and Tick should be its multiples.
	IdlePeriod = 250 * time.Millisecond
	// busyFor lets the next checkpoint follow at the default interval.
	busyFor = time.Second + busyPeriod
)

// Ticker ticks every 100 ms while there is work, and otherwise only with Next(IdlePeriod). The zero value is ready for use.
type Ticker struct {
	woken atomic.Bool // since the last call of Next

	mu     sync.Mutex // guards the following
	timer  *time.Timer
	began  time.Time // the busy ticks count from it
	worked time.Time
	idle   bool // timer is set for an idle tick
}

// Next returns the channel of the next tick. Only one goroutine may call it.
func (t *Ticker) Next() <-chan time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer == nil {
		t.timer = time.NewTimer(busyPeriod)
		t.began = time.Now()
		t.worked = t.began
	}
	if t.woken.Swap(false) {
		t.worked = time.Now()
	}
	t.idle = time.Since(t.worked) >= busyFor
	if t.idle {
		t.timer.Reset(untilMultiple(IdlePeriod))
	} else {
		t.timer.Reset(t.untilBusyTick())
	}
	return t.timer.C
}

// Wake says that there is work. The next tick comes when it would if the Ticker had never been idle. Wake is cheap enough for each event.
func (t *Ticker) Wake() {
	if t.woken.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.woken.Store(true)
	if t.idle {
		t.timer.Reset(t.untilBusyTick())
	}
}

func (t *Ticker) untilBusyTick() time.Duration { return busyPeriod - time.Since(t.began)%busyPeriod }
