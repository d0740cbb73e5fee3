package sequences

import (
	"fmt"
	"math/rand/v2"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// addHolds gives some of the seeds that mark or delete rows a condition for pending rows, and steps that write a row which it holds back.
func (p *plan) addHolds() {
	d := dice{rand.New(rand.NewPCG(p.seed, 5))}
	p.options[progressWhere] = p.source != "wal" && p.source != "poll-snapshot" && d.chance(30)
	if !p.options[progressWhere] {
		return
	}
	for range 2 {
		p.insert(p.place(d), d.step(0, "hold-back/"+oneOf(d, "prune", "repair", "replay-table")))
	}
}

// holdBack writes a row that is not due, runs a command, and makes the row due. It has a key of its own, because later events overtake it.
func holdBack(w *world, t *table, s step, verb string) {
	if !w.options[progressWhere] {
		return
	}
	n := w.model.Next()
	w.db.transaction(func() {
		w.db.insert(t, []row{{topic: "a", key: fmt.Sprint("held", n)}}, true)
		w.db.exec("update "+t.name+" set due = false where n = $1", n)
	})
	w.model.Hold(n, true)
	w.db.transaction(func() { w.db.insert(t, s.rows, false) })
	do(w, step{verb: verb})
	w.observer.observe(model.Observation{})
	w.model.Hold(n, false)
	w.db.transaction(func() { w.db.exec("update "+t.name+" set due = true where n = $1", n) })
}
