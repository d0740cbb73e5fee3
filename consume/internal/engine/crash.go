package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A record that ends the process leaves no error to count. So the broker keeps a note while an instance has a partition, and an orderly end
// removes it. After one crash the next instance only commits more often, so that a record that is to blame comes first. If it crashes as
// well before its first turns are over, the third handles its first records alone, and names each one in the note before the call.
const (
	// recoveryTime limits the first turns, for partitions with few records or slow handlers.
	recoveryTime = 30 * time.Second
	// leastCrashes is how often a record must have been alone in a crash before it is given up. Once may be a coincidence.
	leastCrashes = 2
)

var errCrash = errors.New("consume: the process ended while the handler had this record, and no other")

// note is stored as text, with commas between its fields. Later versions may add fields.
type note struct {
	Crashes  int    // assignments in a row that ended during their first turns
	Calling  string // the record that a handler has alone
	Suspect  string // the last record that was alone in a crash
	Attempts int    // how often that happened to it
}

func (n note) String() string {
	return fmt.Sprintf("%d,%s,%s,%d", n.Crashes, n.Calling, n.Suspect, n.Attempts)
}

// recovery is the state of an assignment that began after a crash. It needs the engine's lock.
type recovery struct {
	note    note
	began   time.Time
	turns   int       // first turns that have not begun
	running int       // those that have begun, and not ended
	first   time.Time // when the first one began
}

func recoveryFrom(left string, turns int) recovery {
	fields := strings.Split(left, ",")
	if len(fields) < 4 {
		return recovery{}
	}
	n := note{Suspect: fields[2]}
	n.Crashes, _ = strconv.Atoi(fields[0])
	n.Attempts, _ = strconv.Atoi(fields[3])
	n.Crashes++
	if calling := fields[1]; calling != "" {
		if calling != n.Suspect {
			n.Suspect = calling
			n.Attempts = 0
		}
		n.Attempts++
	}
	return recovery{note: n, began: time.Now(), turns: turns}
}

// pending reports whether the next turn is one of the first.
func (r *recovery) pending() bool {
	if r.turns > 0 && time.Since(r.began) > recoveryTime {
		r.turns = 0
	}
	return r.turns > 0
}

// isolates reports whether the next record must be handled alone.
func (r *recovery) isolates() bool { return r.note.Crashes >= 2 && r.pending() }

// begin counts a turn, and reports whether it is one of the first.
func (r *recovery) begin() bool {
	if !r.pending() {
		return false
	}
	if r.first.IsZero() {
		r.first = time.Now()
	}
	r.turns--
	r.running++
	return true
}

// CommitInterval returns the time until the next commit. It is short for a moment after a crash, in which the work of one interval repeats.
func (e *Engine[R]) CommitInterval() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	for p := range e.partitions {
		if first := p.recovery.first; !first.IsZero() && time.Since(first) < 2*e.cfg.CommitInterval {
			return min(e.cfg.CommitInterval, 20*time.Millisecond)
		}
	}
	return e.cfg.CommitInterval
}

// takeAlone reports whether a record that must be handled alone keeps workers from all others. If no handler runs, it gives that record to w.
// The caller holds e.mu.
func (e *Engine[R]) takeAlone(w *worker[R]) bool {
	if e.alone != nil {
		return true
	}
	running := 0
	e.mayIsolate = false
	for p := range e.partitions {
		running += p.running
		e.mayIsolate = e.mayIsolate || p.recovery.isolates()
	}
	i := slices.IndexFunc(e.ready, func(p *Partition[R]) bool { return p.recovery.isolates() })
	if i >= 0 && running == 0 {
		p := e.ready[i]
		p.ready.first.first.maxBatch = 1
		e.take(w, p, 1, 1)
		e.alone = w
		w.alone = true
	}
	return i >= 0
}

// endRecovery lets all workers continue, even if the handler that is alone hangs.
func (e *Engine[R]) endRecovery(p *Partition[R]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	p.recovery.turns = 0
	p.recovery.note.Calling = ""
	if e.alone != nil && e.alone.partition == p {
		e.alone = nil
	}
	e.startWorker()
}

// examine prepares the call for a record that is alone. It adds the crashes that the record has caused to before, and a verdict after too many.
func (e *Engine[R]) examine(p *Partition[R], it *Item[R], before *setback) {
	name := p.source.Name(it.Record)
	at := p.source.Origin(it.Record)
	e.mu.Lock()
	n := p.recovery.note
	e.mu.Unlock()
	if n.Suspect == name {
		before.failures = max(before.failures, n.Attempts)
		attempts := at.Attempts + before.failures
		e.Log.log.ErrorContext(p.ctx, "consume: a record has ended the process", append(About(at, attempts, errCrash), "record", name)...)
		if topic := e.cfg.destination(p.tier, attempts, errCrash); topic != "" && n.Attempts >= leastCrashes {
			before.verdict = &Verdict{Topic: topic, group: e.cfg.Group, reason: errCrash, attempts: attempts}
			return
		}
	}
	e.Log.log.InfoContext(p.ctx, "consume: a record is handled alone, because the process has ended repeatedly without an orderly stop",
		append(at.attributes(), "record", name)...)
	e.mu.Lock()
	p.recovery.note.Calling = name
	e.mu.Unlock()
	e.save(p)
}

// save stores the note. If that fails, handlers run all the same: a crash then only goes uncounted.
func (e *Engine[R]) save(p *Partition[R]) {
	if err := p.source.Save(p.ctx); err != nil && p.ctx.Err() == nil {
		e.Log.Event(p.ctx, slog.LevelWarn, "consume: a crash would not be counted now, because the broker has not stored a note",
			"topic", p.topic, "partition", p.number, "error", err)
	}
}
