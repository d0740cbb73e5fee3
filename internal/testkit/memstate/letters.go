package memstate

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Letters implements state.Letters and state.Expiring for one database.
type Letters struct {
	Store    *Store
	Broker   broker.Broker // gets the events of a Retry
	Database string

	mu      sync.Mutex
	letters []state.Letter
	changes int
	expired int64
}

// Place implements state.Letters.
func (*Letters) Place() string { return "memory" }

// PlaceID implements state.Letters.
func (*Letters) PlaceID() string { return "memory" }

// Put adds a copy of l, unless it is there already.
func (q *Letters) Put(l *state.Letter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.index(l) >= 0 {
		return
	}
	kept := *l
	kept.Columns, kept.Types, kept.WAL = slices.Clone(l.Columns), slices.Clone(l.Types), bytes.Clone(l.WAL)
	kept.Database, kept.Time, kept.Outcome = q.Database, time.Now().UTC(), state.Open
	q.letters = append(q.letters, kept)
	q.changes++
}

// Resolve closes l, as a Retry does.
func (q *Letters) Resolve(l *state.Letter, how state.Outcome) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := q.index(l); i >= 0 {
		q.letters[i].Outcome = how
		q.changes++
	}
}

// Expire deletes the oldest letter, if there is one, as the retention of a broker would.
func (q *Letters) Expire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.letters) > 0 {
		q.letters = q.letters[1:]
		q.changes++
		q.expired++
	}
}

// index returns the place of l among the letters, or -1. The caller holds q.mu.
func (q *Letters) index(l *state.Letter) int {
	return slices.IndexFunc(q.letters, func(kept state.Letter) bool {
		return kept.Position == l.Position && kept.Where == l.Where && kept.ID == l.ID
	})
}

// Expired implements state.Expiring.
func (q *Letters) Expired(context.Context) (int64, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.expired, nil
}

// Scan implements state.Letters.
func (q *Letters) Scan(_ context.Context, visit func(*state.Letter) error) error {
	q.mu.Lock()
	letters := slices.Clone(q.letters)
	q.mu.Unlock()
	for i := range letters {
		if err := visit(&letters[i]); err != nil {
			return err
		}
	}
	return nil
}

// Version implements state.Letters.
func (q *Letters) Version(context.Context) (string, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return fmt.Sprint(q.changes), nil
}

// Purge implements state.Letters.
func (q *Letters) Purge(_ context.Context, stub func(*state.Letter) []byte) (n state.Purged, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.letters {
		if l := &q.letters[i]; l.Outcome != state.Open && !l.IsPurged() {
			if wal := stub(l); wal != nil {
				l.WAL = wal
				n.Letters++
			}
		}
	}
	return n, nil
}

// Writer implements state.Letters.
func (q *Letters) Writer() state.LetterWriter { return letterWriter{q} }

type letterWriter struct{ letters *Letters }

func (w letterWriter) Add(ctx context.Context, beside sink.Sink, l *state.Letter, _ time.Time, done func(error)) error {
	store := func() error {
		w.letters.Put(l)
		return nil
	}
	return state.AddBeside(ctx, beside, store, done)
}

func (letterWriter) Close() {}

// Retry implements state.Letters.
func (q *Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	out, err := q.Broker.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &retry{turn: q.Store.claim("retry " + systemID), letters: q, sink: out}, nil
}

type retry struct {
	turn
	letters  *Letters
	sink     sink.Sink
	resolved []state.Letter // with the outcomes that the next Commit stores
}

func (r *retry) Sink() sink.Sink { return r.sink }

func (r *retry) Resolve(_ context.Context, l *state.Letter, how state.Outcome) error {
	r.resolved = append(r.resolved, state.Letter{Position: l.Position, Where: l.Where, ID: l.ID, Outcome: how})
	return nil
}

func (r *retry) Commit(ctx context.Context) error {
	if err := r.sink.Flush(ctx); err != nil {
		return err
	}
	return r.do(func() {
		for _, l := range r.resolved {
			r.letters.Resolve(&l, l.Outcome)
		}
		r.resolved = nil
	})
}

func (r *retry) Close(context.Context) { r.sink.Close() }
