package kafkastate

import (
	"bytes"
	"encoding/binary"
	"hash/fnv"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
)

// entry says where a dead letter is in the topic, and how it was closed. It has nothing of the
// event. Numbers are big-endian, so that ranges of its bytes can be compared.
type entry [entryBytes]byte

// The offsets of the fields of an entry, after its letterHash.
const (
	// The rank decides which record stands for the letter: the letter itself, else its stub, else
	// its tombstone. Among equals it is the earliest.
	atRank      = len(letterHash{})
	atPartition = atRank + 2
	atLast      = atPartition + 4 // the offset of the last part
	atFirst     = atLast + 8      // the offset of the first part
	atOwner     = atFirst + 8
	atOutcome   = atOwner + 8 // an index in outcomes
	entryBytes  = atOutcome + 1

	placeBytes = atFirst - atPartition
)

// outcomes lists the outcomes so that the later one wins if a letter has several.
func outcomes() []state.Outcome {
	return []state.Outcome{state.Open, state.Discarded, state.Superseded, state.Published}
}

// entryOf returns the entry for one record. If that is the last of several parts, first is the
// offset of the first.
func entryOf(letter letterHash, r *kgo.Record, first int64) entry {
	closed := state.Outcome(header(r, headerClosed))
	outcome := byte(max(0, slices.Index(outcomes(), closed))) // an unknown outcome closes nothing
	var e entry
	copy(e[:], letter[:])
	e[atRank] = outcome
	if !isStub(r) {
		e[atRank+1] = 1
	}
	binary.BigEndian.PutUint32(e[atPartition:], uint32(r.Partition))
	binary.BigEndian.PutUint64(e[atLast:], uint64(r.Offset))
	binary.BigEndian.PutUint64(e[atFirst:], uint64(first))
	binary.BigEndian.PutUint64(e[atOwner:], ownerHash(header(r, headerDatabase), header(r, headerSlot)))
	e[atOutcome] = outcome
	return e
}

func ownerHash(database, slot string) uint64 {
	sum := fnv.New64a()
	_, _ = sum.Write([]byte(database + "\x00" + slot)) // a hash never fails
	return sum.Sum64()
}

func (e *entry) letter() letterHash     { return letterHash(e[:atRank]) }
func (e *entry) place() []byte          { return e[atPartition:atFirst] }
func (e *entry) partition() int32       { return int32(binary.BigEndian.Uint32(e[atPartition:])) }
func (e *entry) last() int64            { return int64(binary.BigEndian.Uint64(e[atLast:])) }
func (e *entry) first() int64           { return int64(binary.BigEndian.Uint64(e[atFirst:])) }
func (e *entry) owner() uint64          { return binary.BigEndian.Uint64(e[atOwner:]) }
func (e *entry) outcome() state.Outcome { return outcomes()[e[atOutcome]] }

// merge adds another entry of the same letter. The result does not depend on their order.
func (e *entry) merge(other entry) {
	outcome := max(e[atOutcome], other[atOutcome])
	if bytes.Compare(other[:], e[:]) < 0 {
		*e = other
	}
	e[atOutcome] = outcome
}

const (
	// sortMemory is how many bytes a sorter of entries keeps in memory. So 50,000 records need no file.
	sortMemory = 4 << 20
	// maxRecent limits entries.recent.
	maxRecent = 4096
	// systemTempDir makes package spill use the system's temporary directory.
	systemTempDir = ""
)

// entries has one entry for each letter, in bounded memory. A few new records cost a lookup each,
// and the open letters are listed without a look at the closed ones. The zero value is empty.
type entries struct {
	// all is sorted by letter, and open has its open letters again. Both are nil until recent
	// has overflowed.
	all, open *spill.Index
	// recent has the letters that have changed since, and overrides the other two.
	recent map[letterHash]entry
}

// add merges the n entries of a sorter, which it uses up. After an error, only close may be called.
func (s *entries) add(added *spill.Sorter, n int) error {
	if len(s.recent)+n > maxRecent {
		return s.rewrite(added)
	}
	if s.recent == nil {
		s.recent = map[letterHash]entry{}
	}
	for record, err := range added.Sorted() {
		if err != nil {
			return err
		}
		if err := s.addRecent(entry(record)); err != nil {
			return err
		}
	}
	return nil
}

func (s *entries) addRecent(e entry) error {
	letter := e.letter()
	if known, isRecent := s.recent[letter]; isRecent {
		e.merge(known)
	} else if s.all != nil {
		for known, err := range s.all.Find(letter[:]) {
			if err != nil {
				return err
			}
			e.merge(entry(known))
		}
	}
	s.recent[letter] = e
	return nil
}

// rewrite replaces all and open by what they, recent and added have together.
func (s *entries) rewrite(added *spill.Sorter) error {
	if err := s.each(state.AllLetters, func(e *entry) error { return added.Add(e[:]) }); err != nil {
		return err
	}
	s.close()
	s.all = spill.NewIndex(systemTempDir, entryBytes, len(letterHash{}))
	s.open = spill.NewIndex(systemTempDir, entryBytes, len(letterHash{}))
	for e, err := range merged(added) {
		if err == nil {
			err = s.all.Add(e[:])
		}
		if err == nil && e.outcome() == state.Open {
			err = s.open.Add(e[:])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// merged yields one entry for each letter of a sorter. Each is valid until the next iteration.
func merged(sorter *spill.Sorter) iter.Seq2[*entry, error] {
	return func(yield func(*entry, error) bool) {
		var e *entry
		for record, err := range sorter.Sorted() {
			switch {
			case err != nil:
				yield(nil, err)
				return
			case e == nil:
				e = new(entry(record))
			case bytes.HasPrefix(record, e[:atRank]):
				e.merge(entry(record))
			case !yield(e, nil):
				return
			default:
				*e = entry(record)
			}
		}
		if e != nil {
			yield(e, nil)
		}
	}
}

// each visits the entries of the selected letters, in no order. An entry is valid during its visit.
func (s *entries) each(selected state.Selection, visit func(*entry) error) error {
	for _, e := range s.recent {
		if !selected.Has(e.outcome()) {
			continue
		}
		if err := visit(&e); err != nil {
			return err
		}
	}
	stored := s.all
	if selected == state.OpenLetters {
		stored = s.open
	}
	if stored == nil {
		return nil
	}
	for record, err := range stored.All() {
		if err != nil {
			return err
		}
		e := (*entry)(record)
		if _, isRecent := s.recent[e.letter()]; isRecent || !selected.Has(e.outcome()) {
			continue
		}
		if err := visit(e); err != nil {
			return err
		}
	}
	return nil
}

// close empties s. Its temporary files are unlinked already, so a failure has no consequence.
func (s *entries) close() {
	if s.all != nil {
		_ = s.all.Close()
		_ = s.open.Close()
	}
	*s = entries{}
}
