package poll

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/walferry/walferry/internal/config"
)

func newBatch(table int, places ...int64) *batch {
	b := &batch{table: table, acked: make([]atomic.Bool, len(places))}
	for _, place := range places {
		b.rows = append(b.rows, rowID{place: place})
	}
	return b
}

// queued is a row that a test has pushed.
type queued struct {
	batch *batch
	index int
}

// pushWindows pushes the batches of some windows of table 0, mixed with batches of table 1. The snapshot of window n is "n".
func pushWindows(q *queue, random *rand.Rand) (rows []queued) {
	for window := 1; window <= 4; window++ {
		for place, closes := int64(0), false; !closes; {
			var places []int64
			for range random.IntN(4) {
				place++
				places = append(places, place)
			}
			b := newBatch(random.IntN(2), places...)
			closes = b.table == 0 && random.IntN(3) == 0
			b.window, b.closes = Place{Done: fmt.Sprint(window - 1), Next: fmt.Sprint(window)}, closes
			q.push(b)
			for i := range places {
				rows = append(rows, queued{b, i})
			}
		}
	}
	return rows
}

// Acknowledgements come in any order. Table 0 keeps its progress by snapshot, and the rows of table 1 are marked.
func TestOnlyRowsBeforeTheFirstUnacknowledgedOneArePassed(t *testing.T) {
	tables := []Table{{}, {Progress: config.ProgressOptions{By: config.ByStatus}}}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		q, places := &queue{unmarked: make([][]rowID, 2), works: make([]bool, 2)}, Places{}
		rows := pushWindows(q, random)
		q.push(&batch{final: true})
		for _, next := range random.Perm(len(rows)) {
			rows[next].batch.acked[rows[next].index].Store(true)
			_, final := q.take(tables, places)
			p, passed := places[tables[0].Name()], true
			var toMark, inFlight []rowID
			for n, r := range rows {
				passed = passed && r.batch.acked[r.index].Load()
				id, window := r.batch.rows[r.index], r.batch.window.Next
				if r.batch.table == 1 {
					inFlight = append(inFlight, id)
					if passed {
						toMark = append(toMark, id)
					}
				} else if covered := window <= p.Done || window == p.Next && id.place <= p.After; covered != passed {
					t.Fatalf("seed %d: row %d is covered: %t, want %t: %+v", seed, n, covered, passed, p)
				}
			}
			if !slices.Equal(q.toMark(1), toMark) || !slices.Equal(q.inFlight(1), inFlight) || (final != nil) != passed {
				t.Fatalf("seed %d: got %v to mark, %v in flight and final: %t, want %v, %v and %t", seed, q.toMark(1), q.inFlight(1), final != nil, toMark, inFlight, passed)
			}
		}
	}
}

func TestTheReaderWaitsWhileTooManyRowsAreNotMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &queue{room: make(chan struct{}, 1), unmarked: [][]rowID{make([]rowID, 2*markedAhead-2)}, works: make([]bool, 1)}
		q.push(newBatch(0, 1, 2))
		if err := q.awaitRoom(t.Context(), 0, 2, false); err != nil {
			t.Fatal(err)
		}
		var room atomic.Bool
		go func() { room.Store(q.awaitRoom(t.Context(), 0, 2, true) == nil) }()
		synctest.Wait()
		early := room.Load()
		q.marked(0, nil)
		synctest.Wait()
		if early || !room.Load() {
			t.Errorf("there is room before the mark: %t, and after it: %t", early, room.Load())
		}
	})
}
