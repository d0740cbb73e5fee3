package compacted

import (
	"context"
	"sync"
)

// Sharing says with whom a caller may share a Reader. With the zero value, it shares none.
type Sharing struct {
	// Access is equal for callers that have the same brokers and the same login.
	Access string
	// Names is Query.Names.
	Names []string
}

// readers are the Readers of a process. They travel in the context, because they must reach all work of the process, and outlive a reload
// of its configuration. Work that lacks them gets the same results, only slower.
type readers struct {
	mu  sync.Mutex
	all map[readerKey]*Reader // nil once they are closed
}

type readerKey struct{ access, topic string }

type contextKey struct{}

// Share returns a context whose users share their Readers until end is called. If those of ctx already do, it changes nothing.
func Share(ctx context.Context) (_ context.Context, end func()) {
	if ctx.Value(contextKey{}) != nil {
		return ctx, func() {}
	}
	shared := &readers{all: map[readerKey]*Reader{}}
	return context.WithValue(ctx, contextKey{}, shared), shared.close
}

// Reader returns the shared Reader of a topic, or else a new one. Call release when it is no longer needed.
func (s Sharing) Reader(ctx context.Context, topic string) (_ *Reader, release func()) {
	if shared, ok := ctx.Value(contextKey{}).(*readers); ok && s.Access != "" {
		if r := shared.get(ctx, readerKey{s.Access, topic}); r != nil {
			return r, func() {}
		}
	}
	own := NewReader(ctx, topic)
	return own, own.Close
}

// get returns nil after close.
func (s *readers) get(ctx context.Context, key readerKey) *Reader {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all != nil && s.all[key] == nil {
		s.all[key] = NewReader(ctx, key.topic)
	}
	return s.all[key]
}

func (s *readers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.all {
		r.Close()
	}
	s.all = nil
}
