package sequences

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// addCatchUp gives half of the seeds the option, and backlogs for it to read.
func (p *plan) addCatchUp() {
	d := dice{rand.New(rand.NewPCG(p.seed, 1))}
	p.options[catchUp] = d.chance(50)
	if !p.options[catchUp] || p.source != "wal" {
		return
	}
	p.insert(2, d.step(0, "backlog")) // later, a gap or a pause may be in its way
	for range 2 {
		p.insert(3+d.IntN(len(p.steps)-3), d.step(0, "backlog"))
	}
}

// backlog writes rows among other WAL while no bridge runs, and starts one. A long backlog has two legs. Some bridges are killed in it.
func backlog(w *world, s step) {
	w.bridge.stop()
	w.db.exec("create table if not exists padding (filler text)")
	pad := func() { w.db.exec("insert into padding select repeat('x', 1000) from generate_series(1, 40)") }
	for i := range s.rows {
		for range either(s.pick%3 == 0, 130, 20) / len(s.rows) {
			pad()
			w.db.exec(either(w.options[postgres15], "checkpoint", "select pg_log_standby_snapshot()")) // a restart point
		}
		w.db.transaction(func() {
			w.db.insert(w.db.tables[(s.pick+i)%len(w.db.tables)], s.rows[i:i+1], false)
			pad() // so that a boundary may lie between a row and its commit
		})
	}
	w.bridge.start()
	p := w.bridge.process
	tried := func() bool {
		return strings.Contains(p.output(), "catching up") || strings.Contains(p.output(), "the backlog is streamed")
	}
	if s.pick%4 == 0 {
		w.bridge.await("the bridge has met the backlog, or will not", func() bool {
			return tried() || p.hasEnded() || slices.Contains([]string{"paused", "failed"}, p.status().State)
		})
		w.bridge.kill()
		w.story.tell("(killed)")
	} else if w.bridge.settle() == caughtUp && !tried() {
		w.story.abort(harness, "the bridge has not tried to catch up\n%s", p.output())
	}
}
