package world

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/ledger"
)

// Ref names an event of a ledger: the seq-th of its key. Everything else about the event
// follows from it.
type Ref struct{ Key, Seq int }

func (r Ref) ID() string { return fmt.Sprintf("%08x-0000-4000-8000-%012x", r.Key, r.Seq) }

func (r Ref) AggregateID() string { return fmt.Sprintf("key-%d", r.Key) }

func (r Ref) AggregateType() string { return LedgerTypes[r.Key%len(LedgerTypes)] }

var LedgerTypes = []string{"order", "invoice", "customer"}

// message reports whether the event is written as a logical message, not as a row.
func (r Ref) message() bool { return r.Seq%8 == 5 }

// Payload is JSON as jsonb writes it, so that a row's bytes and a message's are the same.
func (r Ref) Payload() string {
	pad := (r.Key*31 + r.Seq*7) % 200
	if r.Seq%100 == 99 {
		pad = 20_000 // out of line in the table
	}
	return fmt.Sprintf(`{"n": %d, "pad": "\"é\n%s"}`, r.Seq, strings.Repeat("x", pad))
}

func ParseRef(id string) (Ref, error) {
	var r Ref
	if _, err := fmt.Sscanf(id, "%08x-0000-4000-8000-%012x", &r.Key, &r.Seq); err != nil {
		return r, fmt.Errorf("id %q is not of this ledger: %w", id, err)
	}
	return r, nil
}

// Place implements ledger.Event.
func (r Ref) Place() (key string, seq int64) { return r.AggregateID(), int64(r.Seq) }

type Outcome = ledger.Outcome

const Committed, RolledBack, Unclear, Undone = ledger.Committed, ledger.RolledBack, ledger.Unclear, ledger.Undone

// LoadLedger numbers the events of a load, and has their outcomes. One writer owns a key, so that the order of a
// key's sequence numbers is the order of its commits.
type LoadLedger struct {
	ledger.Ledger[Ref]
	counts []atomic.Int64 // events by key
	txns   atomic.Int64   // that committed
}

func NewLedger(keys int) *LoadLedger { return &LoadLedger{counts: make([]atomic.Int64, keys)} }

// Next returns the next event of a key.
func (l *LoadLedger) Next(key int) Ref { return Ref{key, int(l.counts[key].Add(1)) - 1} }

// SettleAs notes what became of the events of one transaction.
func (l *LoadLedger) SettleAs(o Outcome, refs ...Ref) {
	l.Settle(o, refs...)
	if o == Committed {
		l.txns.Add(1)
	}
}

// commits returns how many transactions are known to have committed.
func (l *LoadLedger) commits() int { return int(l.txns.Load()) }

// Ends returns how many events each key has.
func (l *LoadLedger) Ends() (ends []int) {
	for key := range l.counts {
		ends = append(ends, int(l.counts[key].Load()))
	}
	return ends
}

// Undo notes that a promotion has lost what was committed after these ends. No writer may be at work.
func (l *LoadLedger) Undo(ends []int) {
	for key, end := range l.Ends() {
		for r := (Ref{key, ends[key]}); r.Seq < end; r.Seq++ {
			if o := l.Of(r); o == Committed || o == Unclear {
				l.Settle(Undone, r)
			}
		}
	}
}

// Resolve clears up from the table which unclear rows were committed. Messages leave
// no trace: theirs stays unclear. It fails when the table contradicts the ledger.
func (l *LoadLedger) Resolve(table map[string]bool) error {
	for key, end := range l.Ends() {
		for r := (Ref{key, 0}); r.Seq < end; r.Seq++ {
			switch o, there := l.Of(r), table[r.ID()]; {
			case r.message():
			case o == Unclear && there:
				l.Settle(Committed, r)
			case o == Unclear:
				l.Settle(RolledBack, r)
			case there != (o == Committed):
				return fmt.Errorf("event %s: outcome %d, in the table: %t", r.ID(), o, there)
			}
		}
	}
	return nil
}

// Audit compares the topics with a ledger, record by record.
type Audit struct {
	ledger *LoadLedger
	prefix string                 // of the topics
	First  map[Ref]string         // the position of every event's first copy
	seen   []Ref                  // as they came, without phantoms
	home   map[int]string         // the key's partition
	last   map[string]walPosition // by partition: of the latest first copy
	Faults map[string]int         // by kind: lost, phantom, altered, order
	Report []string               // the first faults in words
	// Overtaking are events that a client sent after one of its batches that brokers had refused for good: they
	// alone may come early (docs/adr/0006).
	Overtaking map[string]bool
	Early      int // of them that did
	// Interleaved says that two instances may have published at a time, for one of them was frozen in between: copies
	// may come anywhere, first copies in their order (docs/guides/high-availability.md).
	Interleaved bool
	// Lost is the WAL that a promotion has lost, from which alone events that are undone may come.
	Lost     LostWAL
	Phantoms int // that did
}

// LostWAL is the range of a timeline's WAL that walferry has called lost. The transaction that commits at its end is in it.
type LostWAL struct {
	Timeline uint32
	From, To event.LSN
}

func (l LostWAL) has(p walPosition) bool {
	return p.timeline == l.Timeline && p.commit >= l.From && p.commit <= l.To
}

func (l *LoadLedger) Audit(prefix string) *Audit {
	return &Audit{
		ledger: l, prefix: prefix, First: map[Ref]string{},
		home: map[int]string{}, last: map[string]walPosition{}, Faults: map[string]int{},
	}
}

func (a *Audit) Fault(kind, format string, args ...any) {
	a.Faults[kind]++
	if len(a.Report) < 20 {
		a.Report = append(a.Report, kind+": "+fmt.Sprintf(format, args...))
	}
}

// See takes the next record. Those of a partition must come in their order.
func (a *Audit) See(rec *kgo.Record) {
	where := fmt.Sprintf("%s/%d", rec.Topic, rec.Partition)
	r, err := ParseRef(Header(rec, "id"))
	if err != nil {
		a.Fault("phantom", "%s at %d: %v", where, rec.Offset, err)
		return
	}
	position := Header(rec, "walferry-position")
	p, positionErr := parsePosition(position)
	switch o := a.ledger.Of(r); {
	case o == Committed, o == Unclear:
	case o == Undone && a.Lost.has(p):
		a.Phantoms++
	default:
		a.Fault("phantom", "%s at %d: %s (%s) was never committed (outcome %d)", where, rec.Offset, r.ID(), position, o)
		return
	}
	if rec.Topic != a.prefix+"."+r.AggregateType() || string(rec.Key) != r.AggregateID() || !bytes.Equal(rec.Value, []byte(r.Payload())) {
		a.Fault("altered", "%s at %d: %s", where, rec.Offset, r.ID())
	}
	if home, ok := a.home[r.Key]; ok && home != where {
		a.Fault("order", "%s at %d: key %d was in %s before", where, rec.Offset, r.Key, home)
	}
	a.home[r.Key] = where
	a.seen = append(a.seen, r)
	if first, again := a.First[r]; again {
		if first != position {
			a.Fault("altered", "%s at %d: %s was %s before and is %s now", where, rec.Offset, r.ID(), first, position)
		}
		return
	}
	a.First[r] = position
	if positionErr != nil || p.compare(a.last[where]) <= 0 {
		a.Fault("order", "%s at %d: position %s after %v (%v)", where, rec.Offset, position, a.last[where], positionErr)
	}
	if !a.Overtaking[r.ID()] {
		a.last[where] = p
	}
}

// Finish looks for lost events, and at the order of each key.
func (a *Audit) Finish() {
	proof := a.ledger.Check(a.seen)
	for _, r := range proof.Lost {
		a.Fault("lost", "%s", r.ID())
	}
	for _, r := range proof.Skipping {
		switch {
		case a.Interleaved:
		case a.Overtaking[r.ID()]:
			a.Early++
		default:
			a.Fault("order", "key %d: %d came before an earlier event", r.Key, r.Seq)
		}
	}
}

func (a *Audit) Duplicates() int { return len(a.seen) - len(a.First) }

// walPosition is where an event lies in the WAL.
type walPosition struct {
	timeline uint32
	commit   event.LSN
	index    uint64
}

func parsePosition(header string) (walPosition, error) {
	var p walPosition
	parts := strings.Split(header, "/")
	if len(parts) != 5 {
		return p, fmt.Errorf("position %q has %d parts, want 5", header, len(parts))
	}
	lsn, err := event.ParseLSN(parts[2] + "/" + parts[3])
	if err != nil {
		return p, err
	}
	p.commit = lsn
	_, err = fmt.Sscan(parts[1]+" "+parts[4], &p.timeline, &p.index)
	return p, err
}

func (p walPosition) compare(q walPosition) int {
	return cmp.Or(cmp.Compare(p.timeline, q.timeline), cmp.Compare(p.commit, q.commit), cmp.Compare(p.index, q.index))
}
