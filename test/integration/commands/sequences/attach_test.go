package sequences

import (
	"fmt"
	"math/rand/v2"
)

// addAttaches gives some seeds partitioned tables, and steps that attach a partition with rows.
func (p *plan) addAttaches() {
	d := dice{rand.New(rand.NewPCG(p.seed, 3))}
	p.options[partitions] = d.chance(either(p.source == "poll-snapshot", 80, 40))
	if !p.options[partitions] {
		return
	}
	for range 1 + d.IntN(2) {
		at := p.place(d)
		if d.chance(60) {
			p.insert(at, d.step(0, "prune"))
		}
		p.insert(at, d.step(0, "attach/"+oneOf(d, "same-transaction", "savepoint", "savepoint", "earlier-transaction", "earlier-transaction")))
	}
	if p.source == "poll-snapshot" { // before any switch: these rows have a transaction ID that polling has passed
		p.insert(2, d.step(0, "attach/earlier-transaction"))
	}
}

// attach fills a new table, and makes it a partition of t. The slot never has these rows. Polling must find them.
func attach(w *world, t *table, rows []row, written string) {
	if t.partitionKey == "" {
		return
	}
	name := fmt.Sprint(t.schema(), ".attached", len(w.story.done))
	var events []int
	fill := func() {
		w.db.exec("create table " + name + " (like " + t.name + " including all)")
		w.db.exec(either(written == "savepoint", "savepoint s", ""))
		t.staging = name
		events = w.db.insert(t, rows, true)
		t.staging = ""
		w.db.exec(either(written == "savepoint", "release s", ""))
	}
	if written == "earlier-transaction" {
		w.db.transaction(fill)
		w.db.staged = name
		w.db.transaction(func() { w.db.insert(t, []row{{topic: "a", key: "between"}}, false) })
		w.bridge.settle() // a bridge that runs is now past the transaction of the rows
		w.db.staged, fill = "", func() {}
	}
	w.db.transaction(func() {
		fill()
		bounds := query[string](w.db, fmt.Sprintf("select format('from (%%s) to (%%s)', min(%s), max(%[1]s) + 1) from %s", t.partitionKey, name))
		w.db.exec("alter table " + t.name + " attach partition " + name + " for values " + bounds)
		t.attached = query[int64](w.db, "select txid_current()")
	})
	w.story.tally["rows attached"] += len(events)
	if w.db.polls() {
		w.model.Reveal(events)
	} else {
		w.gaps.unsent = append(w.gaps.unsent, events...)
	}
}
