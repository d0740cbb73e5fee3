package kafkastate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Scan implements state.Letters.
func (q Letters) Scan(ctx context.Context, visit func(*state.Letter) error) error {
	return q.Select(ctx, state.AllLetters, visit)
}

// maxRebuilds limits how often one scan builds the index again.
const maxRebuilds = 5

// Select implements state.Selector. It extends the index, and then fetches the selected letters.
// Only the fetch can notice that compaction has removed a record. The scan then goes on with a new
// index, because another record may stand for that letter now.
func (q Letters) Select(ctx context.Context, selected state.Selection, visit func(*state.Letter) error) error {
	s := &scan{letters: q, selected: selected, visit: visit}
	err := s.run(ctx, false)
	for rebuilds := 0; s.isStale && rebuilds < maxRebuilds; rebuilds++ {
		err = s.run(ctx, true)
	}
	return err
}

// HasConsumerLetters reports whether the topic also has dead letters of the package consume.
func (q Letters) HasConsumerLetters(ctx context.Context) (has bool, err error) {
	err = q.withIndex(ctx, false, func(x *index) error {
		has = x.hasConsumerLetters
		return nil
	})
	return has, err
}

// scan is one call of Select.
type scan struct {
	letters  Letters
	selected state.Selection
	visit    func(*state.Letter) error

	// topicID is that of the index from which the entries are.
	topicID string
	// visited is the place of the last letter that was visited, or nil.
	visited []byte
	// isStale is true if the last run has not found a record where the index has it.
	isStale bool

	// next yields the entries to fetch, each after its place.
	next func() ([]byte, error, bool)
	// wanted is the entry that is being fetched, or nil after the last.
	wanted *entry
}

// run visits the selected letters after s.visited. It does not hold the index during a visit.
func (s *scan) run(ctx context.Context, rebuild bool) error {
	s.isStale = false
	byPlace := spill.New(systemTempDir, placeBytes+entryBytes, sortMemory)
	defer byPlace.Close() //nolint:errcheck // it holds only temporary data
	err := s.letters.withIndex(ctx, rebuild, func(x *index) error { return s.choose(x, byPlace) })
	if err != nil {
		return err
	}
	next, stop := iter.Pull2(byPlace.Sorted())
	defer stop()
	s.next = next
	err = s.advance()
	for err == nil && s.wanted != nil {
		err = s.fetch(ctx)
	}
	return err
}

// choose adds the entries that remain to be visited to a sorter.
func (s *scan) choose(x *index, byPlace *spill.Sorter) error {
	q := s.letters
	if s.visited != nil && x.topicID != s.topicID {
		return fmt.Errorf("%s was deleted while its dead letters were read", q.Place())
	}
	s.topicID = x.topicID
	owner := ownerHash(q.Database, q.Slot)
	var record []byte
	return x.entries.each(s.selected, func(e *entry) error {
		isWanted := q.Database == "" || e.owner() == owner
		if !isWanted || bytes.Compare(e.place(), s.visited) <= 0 {
			return nil
		}
		record = append(append(record[:0], e.place()...), e[:]...)
		return byPlace.Add(record)
	})
}

func (s *scan) advance() error {
	record, err, more := s.next()
	s.wanted = nil
	if more && err == nil {
		s.wanted = new(entry(record[placeBytes:]))
	}
	return err
}

// errFetched ends a read that has nothing more to find.
var errFetched = errors.New("the dead letters are fetched")

// fetch reads forward in one partition, and skips what is between the wanted letters. It ends
// early if a letter begins before the previous one has ended, as two writers can cause.
func (s *scan) fetch(ctx context.Context) error {
	partition := s.wanted.partition()
	from := func(p kafkaclient.Partition) int64 {
		if p.Number != partition {
			return math.MaxInt64
		}
		return s.wanted.first()
	}
	parts := joiner{}
	err := s.letters.withReader(ctx, func(reader *kafkaclient.Reader) error {
		return reader.ReadFrom(ctx, []string{s.letters.Topic}, time.Time{}, from, func(r *kgo.Record) error {
			if err := s.take(r, parts); err != nil {
				return err
			}
			isAhead := s.wanted != nil && s.wanted.partition() == partition && s.wanted.first() > r.Offset
			isInLetter := s.wanted != nil && len(parts) > 0
			if !isAhead && !isInLetter {
				return errFetched
			}
			return nil
		}, func(int64, int64) {})
	})
	if errors.Is(err, errFetched) {
		return nil
	}
	if err == nil { // the partition has ended before the letter
		return s.stale()
	}
	return err
}

func (s *scan) stale() error {
	s.isStale = true
	return fmt.Errorf("%s: %w", s.letters.Place(), errStale)
}

// take visits the wanted letter if r completes it, and then advances.
func (s *scan) take(r *kgo.Record, parts joiner) error {
	e := s.wanted
	if r.Offset < e.first() {
		return nil
	}
	var event joinedValue
	complete := false
	if letterHashOf(r) == e.letter() {
		event, complete = parts.add(e.letter(), r, s.letters.Limit)
	}
	if r.Offset < e.last() && len(parts) > 0 {
		return nil
	}
	if r.Offset != e.last() || !complete {
		return s.stale()
	}
	l := parseLetter(r)
	l.WAL = event.wal
	l.Outcome = e.outcome()
	if event.oversized {
		l.SkipEvent()
	}
	if err := s.visit(l); err != nil {
		return err
	}
	s.visited = e.place()
	return s.advance()
}
