package deadletter

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/state"
)

// The transaction ID of a row that was found late may be that of an UPDATE or a rewrite. So the order column
// corrects the order of byTransaction: the letter of such a row moves as far as is needed to agree with the other
// letters of its key. No other letter moves.

// place is where a letter is retried. Its binary form sorts by its fields.
type place struct {
	// Rank is where the order column puts the letter's row.
	Rank delivery.Rank
	// Slot is the letter's place in the retry. fill gives each open letter an even number, so that a letter that
	// moves can take an odd number between two others.
	Slot uint64
	// Late is true if a command has made the letter of a row that it found late. Only such letters move.
	Late   bool
	Letter letterName
}

// letterName is a hash of the position of a letter.
type letterName [32]byte

func nameOf(l *state.Letter) letterName { return sha256.Sum256(l.Position.AppendText(nil)) }

// A sort key is the slot of a letter and the rank of its row.
const sortKeyBytes = 8 + 8

// places has the sort keys of the open letters.
type places struct {
	keys    *spill.Table // by letterName
	moved   bool         // the order differs from that of byTransaction
	hasLate bool         // a command has found the row of a letter late
}

func (p *places) fill(ctx context.Context, queue state.Letters, ranks *delivery.Ranks) error {
	ascending := newPlaceSorter()
	descending := newPlaceSorter()
	defer ascending.close()
	defer descending.close()
	var slot uint64
	err := byTransaction(ctx, queue, func(l *state.Letter) (err error) {
		slot += 2
		at := place{Slot: slot, Letter: nameOf(l)}
		_, at.Late = publish.FoundLate(l.Position)
		if at.Rank, err = ranks.Of(l); err != nil {
			return err
		}
		return ascending.add(at)
	})
	if err == nil {
		err = p.moveAfterEarlier(ascending, descending)
	}
	if err == nil {
		err = p.moveBeforeLater(descending)
	}
	return err
}

// moveAfterEarlier puts each late letter after the streamed ones with a lower rank. It passes the letters that have a
// rank on to descending. If the row of a late letter is gone, its whole series stays as it is: the others could
// overtake it.
func (p *places) moveAfterEarlier(ascending, descending placeSorter) error {
	var series delivery.Digest
	var last uint64 // the highest slot of a streamed letter in the series so far
	var stays bool
	return ascending.each(func(at place) error {
		if at.Rank.Series != series {
			series = at.Rank.Series
			last = 0
			stays = false
		}
		lateRowIsGone := at.Late && at.Rank.N == 0
		stays = stays || lateRowIsGone
		switch {
		case stays || at.Rank.N == 0:
			return p.set(at)
		case !at.Late:
			last = max(last, at.Slot)
		case at.Slot < last:
			at.Slot = last + 1
			p.moved = true
		}
		at.Rank.N = ^at.Rank.N // reverses the order; moveBeforeLater restores the rank
		return descending.add(at)
	})
}

// moveBeforeLater puts each late letter before all with a higher rank.
func (p *places) moveBeforeLater(descending placeSorter) error {
	var series delivery.Digest
	var first uint64 // the lowest slot in the series so far
	return descending.each(func(at place) error {
		if at.Rank.Series != series {
			series = at.Rank.Series
			first = math.MaxUint64
		}
		if at.Late && at.Slot > first {
			at.Slot = (first - 1) | 1 // first itself if it is odd: the ranks decide there
			p.moved = true
		}
		first = min(first, at.Slot)
		at.Rank.N = ^at.Rank.N
		return p.set(at)
	})
}

func (p *places) set(at place) error {
	return p.keys.Add(at.Letter[:], binary.BigEndian.AppendUint64(nil, at.Slot), binary.BigEndian.AppendUint64(nil, at.Rank.N))
}

// scan visits the open letters in the order of the events. Letters that are newer than p come last.
func (p *places) scan(ctx context.Context, queue state.Letters, visit func(*state.Letter) error) error {
	if !p.hasLate {
		return state.Select(ctx, queue, state.OpenLetters, visit)
	}
	if !p.moved {
		return byTransaction(ctx, queue, visit)
	}
	sorter := spill.NewValues("", sortKeyBytes, sortMemory)
	defer sorter.Close() //nolint:errcheck // it holds only temporary data
	var newer uint64
	err := byTransaction(ctx, queue, func(l *state.Letter) error {
		name := nameOf(l)
		key, err := p.keys.First(name[:])
		if err != nil {
			return err
		}
		if key == nil {
			newer++
			key = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, math.MaxUint64), newer)
		}
		value, err := appendLetter(nil, l)
		if err != nil {
			return err
		}
		return sorter.Add(key, value)
	})
	if err != nil {
		return err
	}
	for value, err := range sorter.Sorted() {
		if err == nil {
			err = visitEncoded(value, visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *places) close() { p.keys.Close() }

// placeSorter sorts places in bounded memory.
type placeSorter struct{ records *spill.Sorter }

func newPlaceSorter() placeSorter {
	return placeSorter{records: spill.New("", binary.Size(place{}), sortMemory)}
}

func (s placeSorter) add(at place) error {
	record, err := binary.Append(nil, binary.BigEndian, at)
	if err != nil {
		return err
	}
	return s.records.Add(record)
}

func (s placeSorter) each(visit func(place) error) error {
	for record, err := range s.records.Sorted() {
		var at place
		if err == nil {
			_, err = binary.Decode(record, binary.BigEndian, &at)
		}
		if err == nil {
			err = visit(at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s placeSorter) close() {
	_ = s.records.Close() // it holds only temporary data
}
