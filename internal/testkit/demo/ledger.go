package demo

import (
	"sync"

	"github.com/walferry/walferry/internal/testkit/ledger"
)

// Place implements ledger.Event.
func (e Event) Place() (key string, seq int64) { return e.Order, e.Version }

// Proof is the demo's result.
type Proof = ledger.Proof[Event]

// Ledger collects commits and deliveries while the demo runs. Any number of goroutines may use it.
type Ledger struct {
	committed ledger.Ledger[Event]
	mu        sync.Mutex // guards the following
	arrived   map[Event]bool
	delivered []Event // in the order of their arrival, with duplicates
}

// NewLedger returns an empty Ledger.
func NewLedger() *Ledger { return &Ledger{arrived: map[Event]bool{}} }

// Committed notes what a transaction has committed.
func (l *Ledger) Committed(events []Event) { l.committed.Settle(ledger.Committed, events...) }

// Delivered notes what the consumer got. Events of one order must be noted in the order of their arrival.
func (l *Ledger) Delivered(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delivered, l.arrived[e] = append(l.delivered, e), true
}

// Counts returns how many different events were committed and delivered so far.
func (l *Ledger) Counts() (committed, delivered int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.committed.Len(), len(l.arrived)
}

// Check compares other deliveries, such as those of a replay, with what was committed.
func (l *Ledger) Check(delivered []Event) Proof { return l.committed.Check(delivered) }

// Proof compares what was delivered with what was committed.
func (l *Ledger) Proof() Proof {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.committed.Check(l.delivered)
}
