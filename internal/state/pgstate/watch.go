package pgstate

import (
	"sync"
	"sync/atomic"
	"time"
)

// awaitEvery is how often Await looks for changes. It is longer than the default of checkpoint.interval, so that the looks of an idle
// writer serve Await too.
const awaitEvery = 1500 * time.Millisecond

// Watch lets all that follow one Store share a connection, each look for changes, and what was read. The zero value is ready for use.
type Watch struct {
	lastRead    atomic.Pointer[groups] // with the index
	lastAwaited atomic.Pointer[groups] // without it

	mu        sync.Mutex
	followers int
	link      *link         // nil without followers
	looked    time.Time     // when the last look began or ended
	signature string        // changes with the values
	changed   chan struct{} // is closed when signature changes; nil if nobody waits for that
}

// join returns the shared link. The last follower that leaves closes it.
func (w *Watch) join(s Store) (l *link, leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.followers == 0 {
		w.link = s.link()
		w.link.shared = true
	}
	w.followers++
	l = w.link
	return l, func() {
		w.mu.Lock()
		w.followers--
		last := w.followers == 0
		w.mu.Unlock()
		if last {
			l.Close()
		}
	}
}

// claim reports whether a look is due, and leaves that to the caller.
func (w *Watch) claim() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	due := time.Since(w.looked) >= awaitEvery
	if due {
		w.looked = time.Now()
	}
	return due
}

func (w *Watch) note(signature string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if signature != w.signature && w.changed != nil {
		close(w.changed)
		w.changed = nil
	}
	w.signature = signature
	w.looked = time.Now()
}

// latest returns the last signature, a channel that is closed when it changes, and when the next look is due.
func (w *Watch) latest() (signature string, changed <-chan struct{}, due time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changed == nil {
		w.changed = make(chan struct{})
	}
	return w.signature, w.changed, w.looked.Add(awaitEvery)
}
