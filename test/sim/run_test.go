package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/testkit/walsender"
)

// settleWithin is the promise of liveness: when the last fault is over, everything is
// delivered and confirmed within this much (fake) time.
const settleWithin = 60 * time.Second

// run runs a seed.
func run(w *world) {
	go w.operators.open()
	if w.table != nil {
		runPolled(w)
	} else {
		storm(w)
		calm(w)
		finish(w)
	}
	w.pg.Close()
	w.messages.Wait()
	if w.kafka != nil {
		w.kafka.Close()
	}
}

// storm is the load with the faults in it.
func storm(w *world) {
	r, padding := w.random(streamFaults), w.random(streamPadding)
	kinds := swarm(r, w.profile.path)
	if w.profile.onlyFault != nil {
		kinds = []*fault{w.profile.onlyFault}
	}
	steps := w.profile.transactions * 2 / 3 // at least, unless nearly all commit in groups
	strikes := planStrikes(w, r, kinds, steps)
	hugeAt := r.IntN(steps)
	if w.profile.huge > 0 && len(kinds) > 0 {
		strikes[hugeAt] = append(strikes[hugeAt], pick(r, kinds...))
	}
	for step := 0; w.history.committed() < w.profile.transactions; step++ {
		<-time.After(pause(w.load.r) * w.profile.pace)
		if step == hugeAt && w.profile.huge > 0 {
			w.struck(&huge)
			tx, t := w.load.transaction(w.profile.huge)
			w.history.commit([]walsender.Tx{tx}, []*txn{t})
		}
		w.history.commit(w.load.group())
		if step == hugeAt { // in the middle of it
			<-time.After(upTo(r, time.Second))
		}
		if w.load.r.IntN(8) == 0 {
			w.history.advance(w.load.r.IntN(4000))
		}
		w.history.pad(padding)
		strike(w, r, strikes[step])
	}
}

// planStrikes returns the faults for each of so many steps.
func planStrikes(w *world, r *rand.Rand, kinds []*fault, steps int) map[int][]*fault {
	strikes := map[int][]*fault{}
	for range w.profile.faults {
		if len(kinds) > 0 {
			at := r.IntN(steps)
			strikes[at] = append(strikes[at], pick(r, kinds...))
		}
	}
	for range w.profile.freezes {
		at := r.IntN(steps)
		strikes[at] = append(strikes[at], &freeze)
	}
	return strikes
}

func strike(w *world, r *rand.Rand, faults []*fault) {
	for _, f := range faults {
		w.note("planned: " + f.name)
		f.plan(w, r, f)
	}
}

// calm lets the last fault pass, and judges that everything arrives.
func calm(w *world) {
	w.heal()
	settled(w, "after the last fault")
	w.history.complete(w.pg.Confirmed())
}

// heal waits for the end of the faults that have struck, and withdraws the others.
func (w *world) heal() {
	w.mu.Lock()
	w.freezeAt = nil
	w.mu.Unlock()
	w.healing.Wait()
	w.mu.Lock()
	clear(w.nextCut)
	clear(w.planned)
	w.lose, w.loseEnds = 0, 0
	w.readersHealed.Store(true)
	for _, p := range w.processes {
		for wire := range p.live {
			wire.mu.Lock()
			wire.cutRead, wire.cutWrite = -1, -1
			wire.mu.Unlock()
		}
	}
	w.tracef("the last fault is over")
	w.mu.Unlock()
}

// settled judges that everything is confirmed within the time that is promised.
func settled(w *world, when string) {
	limit := settleWithin
	if w.profile.standbyNames == "*" {
		limit += time.Minute // between two confirmations
	}

	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := w.pg.WaitConfirmed(ctx, w.history.last()); err != nil {
		w.violate("liveness: %s %s, %v; %s", limit, when, err, statuses(w.operators.running()))
	}
}

// statuses says what processes are at.
func statuses(processes []*process) string {
	var b strings.Builder
	for _, p := range processes {
		fmt.Fprintf(&b, "process %d: %+v; ", p.n, p.bridge.Status())
	}
	return b.String()
}

// finish stops the last processes, half of the time while they are at work.
func finish(w *world) {
	w.history.advance(100)
	for range w.load.r.IntN(6) {
		w.history.commit(w.load.group())
		<-time.After(pause(w.load.r) / 20)
	}
	w.operators.stopAll()
	w.history.complete(w.pg.Confirmed())
}

func (w *world) note(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracef("%s", what)
}
