package replication

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/event"
)

// Inflight tracks a window of unacknowledged events, and computes the LSN that may be confirmed to Postgres. Transactions enter in stream order, and
// their events are acknowledged in any order. Flushed is the end of the longest prefix of fully acknowledged transactions. Inflight uses no I/O,
// clock or goroutine. Postgres' own subscriber follows the same rule (src/backend/replication/logical/worker.c, get_flush_position).
//
// For each transaction call Begin, then Add before each event is published, then Commit. Add returns a function: call it when the event is
// acknowledged. Between transactions, call Keepalive for each keepalive. Flushed may be confirmed to Postgres at any time.
//
// Invariants:
//
//	I1  commit end LSNs strictly increase (Commit rejects any other)
//	I2  Flushed never decreases
//	I3  Flushed is only ever an LSN that the server sent: where the stream started,
//	    a commit's end LSN, or a keepalive's walEnd
//	I4  Flushed never passes a transaction with an event that is not acknowledged,
//	    nor any transaction after it
//	I5  a keepalive moves Flushed only if no transaction is open or in the window
//
// A failed event never leaves the window. So by I4 and I5 Flushed never moves past it.
//
// One goroutine calls Begin, Add, Withdraw, EndChunk, Commit, Abandon, Keepalive, InTransaction and Submitted. Any goroutine may call Flushed, Pending,
// Oldest, Progress, Partial and the functions that Add returns.
type Inflight struct {
	hooks     Hooks
	chunkSize int          // maximum number of events per chunk: chunkEvents, or fewer in tests
	pending   atomic.Int64 // events added and not acknowledged

	// Only the goroutine that adds events uses the following fields.
	open   bool
	txn    Transaction // the open transaction
	chunk  *chunk      // the chunk that the next event joins; nil if that event starts a new chunk
	before *chunk      // the chunk before the current one; Withdraw restores its progress

	mu sync.Mutex // guards the following
	// acked is the last chunk of events in the fully acknowledged prefix, so acked.after is the current Progress. The chunks still in flight form a
	// linked list from acked.next to tail. That list is empty if acked == tail.
	acked, tail *chunk
	free        *chunk        // a list of chunks for reuse
	quota       int           // how many chunks may still be allocated
	room        chan struct{} // tells a waiting Add that a chunk is free
}

// Progress says how far the sink has acknowledged the stream. All events before Flushed are acknowledged. If Commit is not 0, the transaction with
// that commit LSN is partly acknowledged, up to but excluding the event at Index.
type Progress struct {
	Flushed, Commit event.LSN
	Index           uint64 // index of an event within its transaction, as in event.Position
	// Last is the last transaction with an acknowledged event, the zero Transaction if there is none.
	Last Transaction
}

// Transaction identifies a transaction. LSNs alone do not: a restored copy of the server may have other transactions at the same LSNs.
type Transaction struct {
	Commit event.LSN // the start of the transaction's commit record in the WAL
	Time   int64     // commit time by the server's clock, in Unix microseconds
}

// AnyTransaction is the value of Progress.Last when the last acknowledged transaction is unknown. Progress.Covers then ignores Last.
var AnyTransaction = Transaction{Commit: math.MaxUint64}

// Covers reports whether the event with the given commit LSN and index is already acknowledged. It returns false between p.Last and p.Flushed, where
// no event was originally received. An event in that range comes from another server, or from a table that was configured later.
func (p Progress) Covers(commit event.LSN, index uint64) bool {
	if commit == p.Commit {
		return index < p.Index
	}
	return commit < p.Flushed && commit <= p.Last.Commit
}

// Hooks are functions that an Inflight calls. They must be quick, and must not call the Inflight.
type Hooks struct {
	// Failed is called with the error of each event that failed.
	Failed func(error)
	// Finished, if not nil, is called once a transaction with events and all earlier ones are acknowledged. It receives the server's commit time.
	Finished func(commit time.Time)
}

// chunk is a run of consecutive events of one transaction. Chunks let Progress report a position inside a large transaction.
type chunk struct {
	done func(error) // acknowledges one event; the closure is reused with the chunk, so that Add does not allocate
	// unfinished counts the chunk's unacknowledged events, plus one while events can still be added. Zero means complete and fully acknowledged.
	unfinished   atomic.Int64
	events       int
	acknowledged atomic.Int64 // how many of the events are acknowledged
	since        int64        // commit time of the chunk's transaction, in Unix microseconds; guarded by mu
	after        Progress     // the progress once all chunks up to this one are acknowledged; includes following transactions without events
	next         *chunk       // next chunk in the in-flight list or the free list; guarded by mu
}

// chunkEvents is the maximum number of events in a chunk. Smaller chunks would cost more CPU, larger ones would make Progress less precise.
const chunkEvents = 512

// NewInflight returns an empty Inflight for a stream that begins at start. It tracks at most maxChunks chunks of events. The sink limits only
// unacknowledged events, so acknowledged chunks could otherwise pile up without bound after one stuck event.
func NewInflight(start event.LSN, maxChunks int, hooks Hooks) *Inflight {
	first := &chunk{after: Progress{Flushed: start}} // a sentinel chunk without events
	return &Inflight{hooks: hooks, chunkSize: chunkEvents, acked: first, tail: first, quota: maxChunks, room: make(chan struct{}, 1)}
}

// Flushed returns the LSN that may be confirmed to Postgres.
func (f *Inflight) Flushed() event.LSN { return f.Progress().Flushed }

// Pending returns the number of events that are not acknowledged yet.
func (f *Inflight) Pending() int64 { return f.pending.Load() }

// Oldest returns the commit time of the oldest transaction in flight, in Unix microseconds by the server's clock, or 0 if there is none.
func (f *Inflight) Oldest() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.acked == f.tail {
		return 0
	}
	return f.acked.next.since
}

// Progress returns the point in the stream up to which every event is acknowledged.
func (f *Inflight) Progress() Progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.acked.after
}

// Partial returns the Progress, and how many events are acknowledged in the oldest chunk after it. Progress moves only by whole chunks,
// which may take minutes with a slow sink. Later chunks do not count, because they say nothing about the oldest transaction.
func (f *Inflight) Partial() (after Progress, acknowledged int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.acked != f.tail {
		acknowledged = f.acked.next.acknowledged.Load()
	}
	return f.acked.after, acknowledged
}

// Submitted returns what Progress will return when every event that was added so far is acknowledged.
func (f *Inflight) Submitted() Progress { return f.tail.after }

// InTransaction reports whether a transaction has begun and not committed.
func (f *Inflight) InTransaction() bool { return f.open }

// Begin opens the next transaction, given the LSN at which its commit record starts and its commit time by the server's clock.
func (f *Inflight) Begin(commit event.LSN, at time.Time) {
	if f.open {
		panic("replication: Begin inside of a transaction")
	}
	f.open, f.txn = true, Transaction{commit, at.UnixMicro()}
}

// Add registers an event of the open transaction before it is published; index is its index in that transaction. Call the done callback exactly once,
// from any goroutine: with nil when the event is acknowledged, or with an error if it failed. Add blocks while too many chunks of events are in
// flight. Its only error is context.Cause(ctx).
func (f *Inflight) Add(ctx context.Context, index uint64) (done func(error), err error) {
	if !f.open {
		panic("replication: Add without a transaction")
	}
	if f.chunk == nil || f.chunk.events == f.chunkSize {
		if err := f.beginChunk(ctx); err != nil {
			return nil, err
		}
	}
	c := f.chunk
	c.events++
	c.after.Commit, c.after.Index, c.after.Last = f.txn.Commit, index+1, f.txn
	c.unfinished.Add(1)
	f.pending.Add(1)
	return c.done, nil
}

// Withdraw undoes the last Add, for an event that was not published. Pass the same index, and do not call the done callback that Add returned.
func (f *Inflight) Withdraw(index uint64) {
	f.chunk.after.Index = index
	if f.chunk.events--; f.chunk.events == 0 {
		f.chunk.after = f.before.after
	}
	f.chunk.unfinished.Add(-1) // cannot reach zero: a chunk that is still open holds one extra count
	f.pending.Add(-1)
}

// beginChunk ends the current chunk of events and starts a new one. If the maximum number of chunks is in flight, it waits for a free one.
func (f *Inflight) beginChunk(ctx context.Context) error {
	f.EndChunk()
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.free == nil && f.quota == 0 {
		f.mu.Unlock()
		select {
		case <-f.room:
		case <-ctx.Done():
		}
		f.mu.Lock()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	if f.free == nil {
		f.free = &chunk{}
		f.quota--
	}
	c := f.free
	f.free = c.next
	if c.done == nil { // a reused chunk already has its callback
		c.done = func(err error) { f.done(c, err) }
	}
	c.events, c.since, c.after.Flushed, c.next = 0, f.txn.Time, f.tail.after.Flushed, nil // Add sets the other fields of c.after
	c.unfinished.Store(1)
	c.acknowledged.Store(0)
	f.before, f.tail.next, f.tail, f.chunk = f.tail, c, c, c
	return nil
}

func (f *Inflight) done(c *chunk, err error) {
	if err != nil {
		f.hooks.Failed(err)
		return // the failed event stays unacknowledged, so no later LSN is confirmed
	}
	f.pending.Add(-1)
	c.acknowledged.Add(1)
	f.release(c)
}

// EndChunk closes the current chunk of events, so that Progress can cover them before the transaction's COMMIT is received.
func (f *Inflight) EndChunk() {
	if c := f.chunk; c != nil {
		f.chunk = nil
		f.release(c)
	}
}

// Commit closes the open transaction; end is the end LSN of its commit record. Commit fails unless end is after every LSN that was
// committed or confirmed earlier.
func (f *Inflight) Commit(end event.LSN) error {
	if !f.open {
		panic("replication: Commit without a transaction")
	}
	after := &f.tail.after // a transaction without events has no chunk, so its end LSN is stored in the previous chunk
	if end <= after.Flushed {
		return fmt.Errorf("commit end LSN %s is not after %s: the server repeats or reorders transactions", end, after.Flushed)
	}
	f.open = false
	f.mu.Lock()
	after.Flushed, after.Commit, after.Index = end, 0, 0
	f.mu.Unlock()
	f.EndChunk()
	return nil
}

// Abandon closes the open transaction, to which no event was added. The stream must end then.
func (f *Inflight) Abandon() { f.open = false }

// Keepalive advances the confirmable LSN to a keepalive's walEnd, if no transaction is open or in flight. The server has sent everything before it.
func (f *Inflight) Keepalive(walEnd event.LSN) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.open && f.acked == f.tail {
		f.acked.after.Flushed = max(f.acked.after.Flushed, walEnd)
	}
}

// release decrements c.unfinished, when an event is acknowledged or the chunk is closed. At zero, it tries to advance the Progress.
func (f *Inflight) release(c *chunk) {
	switch n := c.unfinished.Add(-1); {
	case n == 0:
		f.advance()
	case n < 0:
		panic("replication: more events done than added") // continuing could confirm a wrong LSN
	}
}

// advance moves the fully acknowledged chunks at the head of the in-flight list to the free list.
func (f *Inflight) advance() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c := f.acked.next; c != nil && c.unfinished.Load() == 0; c = c.next {
		f.acked.next, f.free = f.free, f.acked
		f.acked = c
		if f.quota == 0 {
			select {
			case f.room <- struct{}{}:
			default: // a wake-up for Add is already pending
			}
		}
		if f.hooks.Finished != nil && c.events > 0 && c.after.Commit == 0 {
			f.hooks.Finished(time.UnixMicro(c.after.Last.Time))
		}
	}
}
