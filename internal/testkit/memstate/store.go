// Package memstate is a state.Store and its state.Letters in memory, for tests that need no server. It passes the suite of package statetest,
// and works inside a testing/synctest bubble.
package memstate

import (
	"bytes"
	"context"
	"maps"
	"net"
	"sync"
	"sync/atomic"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
)

// Store implements state.Store for one database. The zero Store is empty.
type Store struct {
	mu       sync.Mutex
	prepared bool
	values   state.Values
	changed  chan struct{}  // closed by the next write; nil unless somebody waits
	turns    map[string]int // for each job, how often it was claimed
}

// Place implements state.Store.
func (*Store) Place() string { return "memory" }

// Prepare implements state.Store.
func (s *Store) Prepare(_ context.Context, _ string, did func(string)) error {
	s.mu.Lock()
	first := !s.prepared
	s.prepared = true
	s.mu.Unlock()
	if first {
		did("created the store in memory")
	}
	return nil
}

// Acquire implements state.Store.
func (s *Store) Acquire(ctx context.Context, systemID string) (checkpoint.Store, error) {
	w := &writer{turn: s.claim("checkpoint " + systemID)}
	var err error
	w.values, err = s.Read(ctx)
	return w, err
}

// Read implements state.Store.
func (s *Store) Read(context.Context) (state.Values, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	values := state.Values{}
	maps.Copy(values, s.values)
	return values, nil
}

// Await implements state.Store.
func (s *Store) Await(ctx context.Context, done func(state.Values) bool) error {
	for {
		s.mu.Lock()
		if s.changed == nil {
			s.changed = make(chan struct{})
		}
		values, changed := maps.Clone(s.values), s.changed
		s.mu.Unlock()
		if done(values) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Notes implements state.Store.
func (s *Store) Notes() (state.Notes, error) { return notes{s}, nil }

// Check implements state.Store. It finds nothing.
func (*Store) Check(context.Context, string, finding.Broker) finding.Store { return finding.Store{} }

// write stores values, and wakes Await. The caller holds s.mu.
func (s *Store) write(values state.Values) {
	s.values = apply(s.values, values)
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// apply copies changes into values, which may be nil. A nil value removes its key.
func apply(values, changes state.Values) state.Values {
	if values == nil {
		values = state.Values{}
	}
	for key, value := range changes {
		if value == nil {
			delete(values, key)
		} else {
			values[key] = bytes.Clone(value)
		}
	}
	return values
}

type notes struct{ store *Store }

func (n notes) Put(_ context.Context, key string, value []byte) error {
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	n.store.write(state.Values{key: value})
	return nil
}

func (notes) Close() {}

// turn is the right to do a job, until somebody else claims that job.
type turn struct {
	store  *Store
	job    string
	number int
}

func (s *Store) claim(job string) turn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.turns == nil {
		s.turns = map[string]int{}
	}
	s.turns[job]++
	return turn{s, job, s.turns[job]}
}

// do calls write with the store's lock, unless the turn is over.
func (t turn) do(write func()) error {
	t.store.mu.Lock()
	defer t.store.mu.Unlock()
	if t.store.turns[t.job] != t.number {
		return checkpoint.ErrFenced
	}
	write()
	return nil
}

// writer implements checkpoint.Store.
type writer struct {
	turn
	values state.Values
	closed atomic.Bool
}

func (w *writer) Values() map[string][]byte { return w.values }

func (w *writer) Write(_ context.Context, values map[string][]byte) error {
	if w.closed.Load() {
		return net.ErrClosed
	}
	return w.do(func() {
		w.store.write(values)
		w.values = apply(w.values, values)
	})
}

func (w *writer) Close() { w.closed.Store(true) }
