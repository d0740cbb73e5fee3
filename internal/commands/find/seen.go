package find

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// The limits of seenLetters. Beyond them, the dead letters are read a second time.
const (
	maxSeenLetters = 1000
	maxSeenBytes   = 4 << 20
)

// seenLetters keeps the wanted dead letters from the scan that builds the evidence.
type seenLetters struct {
	id      string // that was looked for
	wants   func(*state.Letter) bool
	letters []state.Letter
	bytes   int
	tooMany bool
}

func (r *run) newSeenLetters() *seenLetters {
	opener := delivery.NewOpener(r.DB)
	router := route.New(r.DB.RouteConfig())
	return &seenLetters{id: r.ID, wants: func(l *state.Letter) bool { return r.wantsLetter(opener, router, l) }}
}

func (s *seenLetters) add(l *state.Letter) {
	if s.tooMany || !s.wants(l) {
		return
	}
	s.bytes += len(l.WAL) + len(l.ID)
	s.tooMany = s.bytes > maxSeenBytes || len(s.letters) == maxSeenLetters
	if s.tooMany {
		s.letters = nil
		return
	}
	kept := *l
	kept.WAL = slices.Clone(l.WAL)
	s.letters = append(s.letters, kept)
}

// hasAll reports whether s, which may be nil, has all wanted letters. Postgres may spell the id
// otherwise than the user has.
func (s *seenLetters) hasAll(id string) bool {
	return s != nil && !s.tooMany && table.SameID(s.id, id)
}

// scan is state.Letters.Scan for the wanted letters.
func (s *seenLetters) scan(_ context.Context, visit func(*state.Letter) error) error {
	for i := range s.letters {
		if err := visit(&s.letters[i]); err != nil {
			return err
		}
	}
	return nil
}
