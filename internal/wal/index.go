package wal

import (
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
)

// timeIndex has the times and LSNs of past checkpoints, for retain.max_age. It is safe for concurrent use, and stays empty until set is called.
type timeIndex struct {
	mu          sync.Mutex
	entries     []checkpoint.Entry // oldest first
	every, kept time.Duration
}

// set starts the index with stored entries. It then takes one entry per interval every, and keeps it for at least kept.
func (x *timeIndex) set(entries []checkpoint.Entry, every, kept time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.entries, x.every, x.kept = entries, every, max(checkpoint.IndexKept, kept)
}

// add adds checkpoint c, and drops expired entries.
func (x *timeIndex) add(c *checkpoint.Checkpoint) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if n := len(x.entries); x.kept == 0 || n > 0 && c.Time.Sub(x.entries[n-1].Time) < x.every {
		return
	}
	oldest := c.Time.Add(-x.kept)
	x.entries = slices.DeleteFunc(append(x.entries, c.Entry()), func(e checkpoint.Entry) bool { return e.Time.Before(oldest) })
}

// last returns the newest matching entry, or the zero Entry if none matches.
func (x *timeIndex) last(matches func(*checkpoint.Entry) bool) (last checkpoint.Entry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range x.entries {
		if matches(&x.entries[i]) {
			last = x.entries[i]
		}
	}
	return last
}
