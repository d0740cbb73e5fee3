package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// polling is the part of a profile for source: poll.
type polling struct {
	by              string
	batch           int
	interval, lease time.Duration
	parks           bool
	overlap         int           // how many transactions of services are open at most
	asynchronous    int           // so many of four commits are
	poison          int           // one of so many rows is too large; 0: none
	hidesLSNs       bool          // the server refuses to tell how far its WAL is flushed
	latency         time.Duration // of Postgres, each way
}

// tooLarge is the size of a payload that exceeds max_record.
const tooLarge = 1500

func newPolling(r *rand.Rand) polling {
	return polling{
		by: pick(r, "snapshot", "snapshot", "status", "delete"), batch: pick(r, 1, 3, 8, 1000),
		interval: pick(r, 100*time.Millisecond, 300*time.Millisecond), lease: pick(r, 3*time.Second, 10*time.Second),
		parks: r.IntN(2) == 0, overlap: 1 + r.IntN(6), asynchronous: r.IntN(5), poison: pick(r, 0, 0, 30),
		hidesLSNs: r.IntN(5) == 0, latency: pick(r, 0, time.Millisecond, 10*time.Millisecond),
	}
}

// keys is the part of the configuration.
func (p polling) keys() string {
	return fmt.Sprintf("source: poll, poll: {interval: %s, batch: %d, lease: %s}, "+
		"outbox: [{table: public.outbox, order_column: seq, progress: {by: %s}, on_poison: dead_letter, park_keys: %t}]", p.interval, p.batch, p.lease, p.by, p.parks)
}

// The faults of a polled database.
var (
	hiddenCrash      = fault{name: "polling: Postgres crashed behind a pooler", breaks: true, only: pollToWindow, plan: planHiddenCrash}
	commitUnanswered = fault{name: "polling: write committed, and its answer lost", breaks: true, only: pollToWindow, plan: planNext}
	markFailed       = fault{name: "polling: mark failed", breaks: true, only: pollToWindow, plan: planNext}
	rowLocked        = fault{name: "polling: mark skipped a locked row", only: pollToWindow, plan: planRowLocks}
	tableLocked      = fault{name: "polling: query found the table locked", only: pollToWindow, plan: planTableLock}
	commitLost       = fault{name: "polling: committed row taken back by a crash"}
	writeFenced      = fault{name: "polling: write without the lease refused"}
	leaseTakenOver   = fault{name: "polling: lease taken over from a frozen process"}
	lateCommit       = fault{name: "polling: row committed after one with a higher number"}
	deadLetter       = fault{name: "polling: dead letter"}
)

// restartTable tells the model of a polled database that Postgres has gone down.
func (w *world) restartTable(crashed bool) {
	if t := w.table; t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.restart(crashed)
	}
}

func planHiddenCrash(w *world, r *rand.Rand, f *fault) {
	crashUnnoticed(w, f, func() { <-time.After(upTo(r, 3*w.profile.polling.interval)) })
}

// crashUnnoticed breaks no connection. During wait, a poll may see transactions that leave nothing on disk, and whose IDs are used again.
func crashUnnoticed(w *world, f *fault, wait func()) {
	t := w.table
	t.mu.Lock()
	for range 20 {
		t.abort(t.begin())
	}
	t.mu.Unlock()
	wait()
	w.struck(f)
	w.restartTable(true)
	for range 3 {
		serve(w, nil)
	}
}

// hold changes counters of locks for a while.
func (t *table) hold(d time.Duration, counters ...*int) {
	add := func(n int) {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, c := range counters {
			*c += n
		}
	}
	add(1)
	t.world.during(d, func() { add(-1) })
}

func planTableLock(w *world, r *rand.Rand, _ *fault) {
	w.table.hold(upTo(r, 2*time.Second), &w.table.locked)
}

// planRowLocks locks some of the newest rows.
func planRowLocks(w *world, r *rand.Rand, _ *fault) {
	t := w.table
	var locks []*int
	t.mu.Lock()
	for _, row := range t.rows[max(0, len(t.rows)-8):] {
		if r.IntN(2) == 0 {
			locks = append(locks, &row.locks)
		}
	}
	t.mu.Unlock()
	t.hold(upTo(r, 3*time.Second), locks...)
}

// runPolled is run for a polled database. One transaction with a row stays open until all other rows are delivered.
func runPolled(w *world) {
	t := w.table
	t.mu.Lock()
	long := t.begin()
	e := w.load.event()
	e.key = "of the long transaction"
	t.insert(long, e)
	t.mu.Unlock()

	r := w.random(streamFaults)
	strikes := planStrikes(w, r, swarm(r, pollToWindow), w.profile.transactions)
	if w.profile.polling.by == "snapshot" && r.IntN(2) == 0 { // it does harm only between a poll and the next write, so the swarm has it too rarely
		at := r.IntN(w.profile.transactions)
		strikes[at] = append(strikes[at], &hiddenCrash)
	}
	for step := range w.profile.transactions {
		<-time.After(pause(w.load.r) * w.profile.pace)
		serve(w, long)
		strike(w, r, strikes[step])
	}
	if w.profile.polling.by == "snapshot" {
		strikeSnapshots(w, r, long)
	}
	w.heal()
	covered(w, "after the last fault")

	t.mu.Lock()
	for _, tx := range slices.Clone(t.running) {
		t.commit(tx, true)
	}
	t.mu.Unlock()
	covered(w, "after the last commit")
	for range w.load.r.IntN(6) {
		serve(w, long)
		<-time.After(pause(w.load.r) / 4)
	}
	w.operators.stopAll()
	t.uncovered()
}

// strikeSnapshots causes two situations that random faults hit in only about one seed of a hundred. A session ends in the middle of a window, and
// Postgres crashes unnoticed while an idle session has a snapshot that it has not stored.
func strikeSnapshots(w *world, r *rand.Rand, long *transaction) {
	w.heal()
	covered(w, "after the random faults")
	before := w.table.stored()
	for range 12 {
		serve(w, long)
	}
	for deadline := time.Now().Add(time.Second); w.table.stored() == before && time.Now().Before(deadline); {
		<-time.After(time.Millisecond)
	}
	strike(w, r, []*fault{pick(r, &sigterm, &messageFailed)})
	covered(w, "after the end of a session")
	if r.IntN(2) == 0 { // a crash ends the long transaction, which the other seeds still need
		crashUnnoticed(w, &hiddenCrash, w.table.awaitRead)
	}
}

// awaitRead waits for the next full read. Only that advances the snapshot of an idle session.
func (t *table) awaitRead() {
	reads := func() int {
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.reads
	}
	before := reads()
	for deadline := time.Now().Add(settleWithin); reads() == before && time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
	}
}

// serve lets services work until one of them has committed. A transaction gets its ID before it locks a key, and keeps the lock to its end.
// long, which may be nil, is left open.
func serve(w *world, long *transaction) {
	t, r, p := w.table, w.load.r, w.profile.polling
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		open := slices.DeleteFunc(slices.Clone(t.running), func(tx *transaction) bool { return tx == long })
		if len(open) == 0 || len(open) < p.overlap && r.IntN(3) == 0 {
			t.begin()
			continue
		}
		switch tx, n := pick(r, open...), r.IntN(20); {
		case n == 0:
			t.abort(tx)
		case n < 7:
			if len(tx.rows) > 0 && len(t.rows) > 0 && tx.rows[0].seq < t.rows[len(t.rows)-1].seq {
				w.struck(&lateCommit)
			}
			t.transactions++
			t.commit(tx, r.IntN(4) >= p.asynchronous)
			return
		default:
			e := w.load.event()
			if p.poison > 0 && r.IntN(p.poison) == 0 {
				e.value = `"` + strings.Repeat("x", tooLarge) + `"`
			}
			if !slices.ContainsFunc(open, func(other *transaction) bool { return other != tx && other.locks(e.key) }) {
				t.insert(tx, e)
			}
		}
	}
}

func (tx *transaction) locks(key string) bool {
	return slices.ContainsFunc(tx.rows, func(r *row) bool { return r.key == key })
}

// covered judges that the progress covers all committed rows within the time that is promised.
func covered(w *world, when string) {
	for deadline := time.Now().Add(settleWithin); ; <-time.After(200 * time.Millisecond) {
		r := w.table.uncovered()
		if r == nil {
			return
		}
		if time.Now().After(deadline) {
			w.violate("liveness: %s %s, the progress does not cover event %s; %s", settleWithin, when, r.id, statuses(w.operators.running()))
			return
		}
	}
}
