package poll

import (
	"sync"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

// Status says how a Poller is doing.
type Status struct {
	Unacknowledged int64
	Oldest         time.Time // since when the oldest row that is read and not acknowledged is known to wait; zero if there is none
	Waits          string    // if not empty: why Postgres holds the poller up
	CaughtUp       bool      // the delivery of all rows that waited at the start, or at the last ExtendBacklog, is stored
}

// patience is how long Postgres may hold the poller up before the status says so. It leaves time for the next look, within five seconds.
const patience = 5*time.Second - wait.IdlePeriod

// timedWait is something that may take too long.
type timedWait struct {
	mu     sync.Mutex
	since  time.Time
	reason string // empty if nothing waits
}

// begin starts the wait, unless it has begun.
func (w *timedWait) begin(reason string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reason == "" {
		w.since, w.reason = time.Now(), reason
	}
}

func (w *timedWait) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reason = ""
}

func (w *timedWait) overdue() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.since) < patience {
		return ""
	}
	return w.reason
}
