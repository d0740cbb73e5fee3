package pgstate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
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

// look gives the Watch a signature of the transactions that wrote the values. It reports whether a command waits for a checkpoint.
func (l *link) look(ctx context.Context) (hurried bool, err error) {
	var signature string
	var standby bool
	err = l.peek(ctx, `select concat(count(*), ' ', sum(hashtextextended(xmin::text, 0))), not pg_try_advisory_xact_lock(`+hurryLock+`), pg_is_in_recovery()
		from walferry_state.checkpoints where owner = $1`, []any{l.store.Key}, []any{&signature, &hurried, &standby}, nil)
	switch {
	case err != nil:
		return false, err
	case standby: // a pooler has led the session there
		return false, l.explain(replication.ErrInRecovery)
	}
	l.store.Watch.note(signature)
	return hurried, nil
}

// ReadAgain implements state.Followed.
func (s Store) ReadAgain(ctx context.Context) (state.Values, error) {
	l, leave := s.Watch.join(s)
	defer leave()
	return l.read(ctx)
}

// Await implements state.Store. It fetches the values only if their signature has changed, and leaves out the index.
func (s Store) Await(ctx context.Context, done func(state.Values) bool) error {
	l, leave := s.Watch.join(s)
	defer leave()
	values, known := state.Values{}, ""
	for first := true; ; first = false {
		var err error
		if first || s.Watch.claim() {
			_, err = l.look(ctx)
		}
		now, changed, due := s.Watch.latest()
		if err == nil && now != known {
			known = now
			values, err = l.readBy(ctx, l.peek, &s.Watch.lastAwaited, false) // the look has found the primary
		}
		if err = unlessMissing(err); err != nil || done(values) {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		case <-time.After(time.Until(due)):
		}
	}
}
