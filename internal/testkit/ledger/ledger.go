// Package ledger compares the events that writers have committed with those that were delivered. The demo and the integration tests use it.
package ledger

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
)

// Event identifies an event. Two deliveries of the same event must be equal.
type Event interface {
	comparable
	// Place returns the event's key, and a number that rises in the commit order of that key.
	Place() (key string, seq int64)
}

// Outcome is what a writer knows about the transaction of an event.
type Outcome int

// A Committed event must be delivered. An Unclear or Undone one may be.
const (
	Unwritten Outcome = iota
	Committed
	RolledBack // or the writer never sent COMMIT
	Unclear    // the connection broke at COMMIT
	Undone     // committed or unclear on a primary, but the promoted standby lacks that WAL
)

// Ledger has the outcome of each event. The zero value is empty. Any number of goroutines may use it.
type Ledger[E Event] struct {
	mu       sync.Mutex
	outcomes map[E]Outcome
}

// Settle sets the outcome of events.
func (l *Ledger[E]) Settle(o Outcome, events ...E) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.outcomes == nil {
		l.outcomes = map[E]Outcome{}
	}
	for _, e := range events {
		l.outcomes[e] = o
	}
}

// Of returns the outcome of an event.
func (l *Ledger[E]) Of(e E) Outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.outcomes[e]
}

// Len returns how many events have an outcome.
func (l *Ledger[E]) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.outcomes)
}

// Proof is the result of a comparison.
type Proof[E Event] struct {
	Committed  int // events
	Delivered  int // events, without duplicates and phantoms
	Lost       []E // committed, but never delivered
	Duplicated []E // once for each redelivery
	OutOfOrder []E // first delivered after a later event of their key
	Phantoms   []E // delivered, but never committed: rolled back, or altered on the way
	// Skipping are deliveries that leave out an event of their key which is delivered at another time. This is stricter than OutOfOrder:
	// a redelivery may go back, but from there it must repeat every event.
	Skipping []E
}

// Check compares deliveries with the outcomes. Those of one key must be in the order of their arrival.
func (l *Ledger[E]) Check(delivered []E) (p Proof[E]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen, latest, byKey := map[E]bool{}, map[string]int64{}, map[string][]E{}
	for _, e := range delivered {
		key, seq := e.Place()
		switch o := l.outcomes[e]; {
		case o == Unwritten || o == RolledBack:
			p.Phantoms = append(p.Phantoms, e)
			continue
		case seen[e]:
			p.Duplicated = append(p.Duplicated, e)
		case seq < latest[key]:
			p.OutOfOrder = append(p.OutOfOrder, e)
		}
		seen[e], latest[key], byKey[key] = true, max(latest[key], seq), append(byKey[key], e)
	}
	p.Delivered = len(seen)
	for e, o := range l.outcomes {
		if o != Committed {
			continue
		}
		p.Committed++
		if !seen[e] {
			p.Lost = append(p.Lost, e)
		}
	}
	slices.SortFunc(p.Lost, func(a, b E) int {
		keyA, seqA := a.Place()
		keyB, seqB := b.Place()
		return cmp.Or(cmp.Compare(keyA, keyB), cmp.Compare(seqA, seqB))
	})
	for _, events := range byKey {
		p.Skipping = append(p.Skipping, skipping(events)...)
	}
	return p
}

// skipping returns Proof.Skipping for the deliveries of one key.
func skipping[E Event](events []E) (found []E) {
	seqs := make([]int64, len(events))
	for i, e := range events {
		_, seqs[i] = e.Place()
	}
	order, previous := slices.Compact(slices.Sorted(slices.Values(seqs))), -1
	for i, seq := range seqs {
		at, _ := slices.BinarySearch(order, seq)
		if at > previous+1 {
			found = append(found, events[i])
		}
		previous = at
	}
	return found
}

// Holds tells whether the delivery was perfect.
func (p Proof[E]) Holds() bool {
	return p.Delivered == p.Committed && len(p.Lost)+len(p.Duplicated)+len(p.OutOfOrder)+len(p.Phantoms) == 0
}

func (p Proof[E]) String() string {
	s := fmt.Sprintf("%d committed, %d delivered, %d lost, %d duplicated, %d out of order",
		p.Committed, p.Delivered, len(p.Lost), len(p.Duplicated), len(p.OutOfOrder))
	if len(p.Phantoms) > 0 {
		s += fmt.Sprintf(", %d never committed", len(p.Phantoms))
	}
	return s
}
