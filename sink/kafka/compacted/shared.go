package compacted

import (
	"context"
	"sync"
)

// Sharing says with whom a caller may share a Reader. With the zero value, it shares none.
type Sharing struct {
	Readers *Readers
	// Access is equal for callers that have the same brokers and the same login.
	Access string
	// Names is Query.Names.
	Names []string
}

// Readers are those of a process. Work that lacks them gets the same results, only slower.
type Readers struct {
	mu  sync.Mutex
	all map[readerKey]*Reader // nil once they are closed
}

type readerKey struct{ access, topic string }

// NewReaders returns Readers, which the caller closes.
func NewReaders() *Readers { return &Readers{all: map[readerKey]*Reader{}} }

// Reader returns the shared Reader of a topic, or else a new one. Call release when it is no longer needed.
func (s Sharing) Reader(ctx context.Context, topic string) (_ *Reader, release func()) {
	if s.Readers != nil && s.Access != "" {
		if r := s.Readers.get(ctx, readerKey{s.Access, topic}); r != nil {
			return r, func() {}
		}
	}
	own := NewReader(ctx, topic)
	return own, own.Close
}

// get returns nil after Close.
func (s *Readers) get(ctx context.Context, key readerKey) *Reader {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all != nil && s.all[key] == nil {
		s.all[key] = NewReader(ctx, key.topic)
	}
	return s.all[key]
}

// Close closes each Reader. Later callers get one of their own.
func (s *Readers) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.all {
		r.Close()
	}
	s.all = nil
}
