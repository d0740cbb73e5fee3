package poll

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

// queue holds the rows that are read, and whose delivery is not stored.
type queue struct {
	acked, room chan struct{}    // wake the keeper, and the reader
	counters    map[int]*counter // by table; see Poller.Count

	mu       sync.Mutex
	batches  []*batch
	unmarked [][]rowID // by table: acknowledged rows that are not marked yet
	works    []bool    // by table: its progress has advanced, or it had nothing to deliver
}

// push adds a batch. An empty one only carries a snapshot, so it is left out while others wait: the next has a later one.
func (q *queue) push(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(b.rows) > 0 || b.final || len(q.batches) == 0 {
		q.batches = append(q.batches, b)
	}
	if len(b.rows) == 0 {
		wait.Wake(q.acked)
	}
}

const (
	maxBatches = 1024
	// markedAhead limits the rows in flight of a table that is marked, in batches, because each query lists them.
	markedAhead = 3
)

// awaitRoom waits until the reader may add a batch of a table. If marks is false, only the sink's buffer limits the rows.
func (q *queue) awaitRoom(ctx context.Context, table, size int, marks bool) error {
	for {
		q.mu.Lock()
		batches := len(q.batches)
		q.mu.Unlock()
		if batches < maxBatches && (!marks || q.rowsOf(table) < markedAhead*size) {
			return nil
		}
		select {
		case <-q.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// rowsOf counts the rows that inFlight would return.
func (q *queue) rowsOf(table int) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	rows := len(q.unmarked[table])
	for _, b := range q.batches {
		if b.table == table {
			rows += len(b.rows) - b.passed
		}
	}
	return rows
}

// inFlight returns the rows of a table that a query may still find pending.
func (q *queue) inFlight(table int) []rowID {
	q.mu.Lock()
	defer q.mu.Unlock()
	rows := slices.Clone(q.unmarked[table])
	for _, b := range q.batches {
		if b.table == table {
			rows = append(rows, b.rows[b.passed:]...)
		}
	}
	return rows
}

// take removes the rows up to the first that is not acknowledged. It moves them to q.unmarked, or advances their table's progress. final is the
// last final batch among them, or nil.
func (q *queue) take(tables []Table, places Places) (rows int, final *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer wait.Wake(q.room)
	for len(q.batches) > 0 {
		b := q.batches[0]
		from, t := b.passed, &tables[b.table]
		for b.passed < len(b.rows) && b.acked[b.passed].Load() {
			b.passed++
		}
		rows += b.passed - from
		q.counters[b.table].pass(b, from, t.Progress.Marks())
		switch {
		case b.final:
			final = b
		case t.Progress.Marks():
			q.unmarked[b.table] = append(q.unmarked[b.table], b.rows[from:b.passed]...)
		default:
			places[t.Name()] = b.advance(places[t.Name()])
			q.works[b.table] = q.works[b.table] || b.passed > from
		}
		if b.passed < len(b.rows) {
			break
		}
		q.batches[0], q.batches = nil, q.batches[1:]
	}
	return rows, final
}

// toMark returns the acknowledged rows of a table that are not marked. Only the keeper changes them.
func (q *queue) toMark(table int) []rowID {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.unmarked[table]
}

func (q *queue) marked(table int, left []rowID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.works[table] = q.works[table] || len(left) < len(q.unmarked[table])
	q.unmarked[table] = left
	wait.Wake(q.room)
}

// foundEnd notes that a read has found the end of a table. That proves nothing while some of its rows are in flight.
func (q *queue) foundEnd(table int) {
	isDelivered := q.rowsOf(table) == 0
	q.mu.Lock()
	defer q.mu.Unlock()
	q.works[table] = q.works[table] || isDelivered
}

// hasWorked reports whether the progress of a table has advanced, or it had nothing to deliver.
func (q *queue) hasWorked(table int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.works[table]
}

// oldest returns since when the first row in the queue is known to wait, or the zero time.
func (q *queue) oldest() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		if b.open.Load() > 0 {
			return b.since
		}
	}
	return time.Time{}
}

// find returns the row in the queue whose event has that name.
func (q *queue) find(match func(name uint64) bool) (table int, row rowID, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range q.batches {
		if i := slices.IndexFunc(b.names, match); i >= 0 {
			return b.table, b.rows[i], true
		}
	}
	return 0, row, false
}
