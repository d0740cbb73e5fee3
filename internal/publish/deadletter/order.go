package deadletter

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/gob"
	"fmt"
	"iter"
	"math"

	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/state"
)

// sortMemory is how many bytes a sorter keeps in memory.
const sortMemory = 2 << 20

// byTransaction visits the open letters in the order of queue.Scan, except for rows that a command
// has found late: each of these comes before the first letter of a later transaction.
func byTransaction(ctx context.Context, queue state.Letters, visit func(*state.Letter) error) error {
	late := &lateRows{}
	defer late.close()
	if err := state.Select(ctx, queue, state.OpenLetters, late.add); err != nil {
		return err
	}
	if late.sorter == nil {
		return state.Select(ctx, queue, state.OpenLetters, visit)
	}
	next, stop := iter.Pull2(late.sorter.Sorted())
	defer stop()
	value, err, more := next()
	visitBefore := func(rank uint64) error {
		for ; more && err == nil && uint64(binary.BigEndian.Uint32(value)) < rank; value, err, more = next() {
			if err := visitEncoded(value[4:], visit); err != nil {
				return err
			}
		}
		return err
	}
	scanErr := state.Select(ctx, queue, state.OpenLetters, func(l *state.Letter) error {
		if _, moved := publish.FoundLate(l.Position); moved {
			return nil
		}
		if l.XID != 0 {
			if err := visitBefore(uint64(late.rank(l.XID))); err != nil {
				return err
			}
		}
		return visit(l)
	})
	if scanErr != nil {
		return scanErr
	}
	return visitBefore(math.MaxUint64)
}

// lateRows sorts the open letters of rows that were found late.
type lateRows struct {
	// sorter is nil until there is such a letter. Each value is a rank, followed by the encoded letter.
	sorter *spill.Values
	// first is the transaction ID of the first letter. Ranks are relative to it.
	first uint32
	// run identifies the run of the command that has found the latest letter.
	run uint64
	// n counts the letters, so that those with the same rank keep their order.
	n uint64
	// highest is the highest rank of this run so far. Each letter gets that rank, so that the run keeps its order.
	highest uint32
}

// rank orders transaction IDs across their wraparound.
func (r *lateRows) rank(xid uint32) uint32 { return xid - r.first + 1<<31 }

func (r *lateRows) add(l *state.Letter) error {
	run, late := publish.FoundLate(l.Position)
	if !late {
		return nil
	}
	if r.sorter == nil {
		r.sorter = spill.NewValues("", 4+8, sortMemory)
		r.first = l.XID
	}
	if run != r.run {
		r.run = run
		r.highest = 0
	}
	r.highest = max(r.highest, r.rank(l.XID))
	r.n++
	value, err := appendLetter(binary.BigEndian.AppendUint32(nil, r.highest), l)
	if err != nil {
		return err
	}
	return r.sorter.Add(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, r.highest), r.n), value)
}

func (r *lateRows) close() {
	if r.sorter != nil {
		_ = r.sorter.Close() // it holds only temporary data
	}
}

// appendLetter appends l in the form that visitEncoded reads.
func appendLetter(b []byte, l *state.Letter) ([]byte, error) {
	value := bytes.NewBuffer(b)
	if err := gob.NewEncoder(value).Encode(l); err != nil {
		return nil, fmt.Errorf("sort a dead letter: %w", err)
	}
	return value.Bytes(), nil
}

func visitEncoded(value []byte, visit func(*state.Letter) error) error {
	l := &state.Letter{}
	if err := gob.NewDecoder(bytes.NewReader(value)).Decode(l); err != nil {
		return fmt.Errorf("read a sorted dead letter: %w", err)
	}
	return visit(l)
}
