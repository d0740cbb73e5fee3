package sequences

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// addOwnSteps adds the user's own DELETE and UPDATE, and `walferry repair`. They are most likely where rows are unsent.
func (p *plan) addOwnSteps() {
	d := dice{rand.New(rand.NewPCG(p.seed, 7))}
	firstAudit := slices.IndexFunc(p.steps, func(s step) bool { return s.verb == "audit" })
	add := func(at, percent int, verbs ...string) {
		if d.chance(percent) {
			p.insert(max(at, 3, firstAudit+1), d.step(0, oneOf(d, verbs...))) // the first audit must find no disturbance
		}
	}
	own := []string{"delete/period", "delete/period", "delete/all", "update/payload", "update/payload", "update/nothing"}
	for i := len(p.steps) - 1; i >= 0; i-- {
		verb, _, _ := strings.Cut(p.steps[i].verb, "/")
		if slices.Contains([]string{"attach", "add-tenant", "accept-gap", "recreate-topic"}, verb) {
			add(i+1, 35, "repair-yes")
			add(i+1, 35, "prune")
			add(i+1, 40, own...)
		}
	}
	add(p.place(d), 50, own...)
	add(p.place(d), 40, "repair-yes")
	if p.options[audited] && p.source != "wal" {
		add(3, 80, "mark")
	}
	p.options[updates] = slices.ContainsFunc(p.steps, func(s step) bool { return strings.HasPrefix(s.verb, "update/") })
}

// alter lets the user change rows of t that the bridge has passed, and that are no dead letters. That must neither raise nor end an alarm.
func alter(w *world, t *table, change func(events []model.Event)) {
	if w.bridge.runChecked() != caughtUp || w.gaps.disturbed {
		return
	}
	audit(w)
	var events []model.Event
	for _, n := range query[[]int](w.db, "select array_agg(n order by n) from "+t.name) {
		if !slices.ContainsFunc(w.observer.letters, func(l letter) bool { return l.event == n }) {
			events = append(events, w.model.Event(n))
		}
	}
	if len(events) == 0 {
		return
	}
	change(events)
	w.observer.invalidate()
	w.bridge.settle()
	auditAs(w, model.Audit{Unrepaired: true})
}

// deleteRows is the clean-up of an application: it deletes all rows, or those of one age, whether they were sent or not.
func deleteRows(w *world, t *table, all bool, pick int) {
	needsEvidence := w.options[compacted] && len(w.observer.letters)+len(w.gaps.unsent) > 0 // see docs/reference/delivery.md
	if needsEvidence {
		return
	}
	alter(w, t, func(events []model.Event) {
		age := w.db.age(events[pick%len(events)].N)
		w.db.delete(t, slices.DeleteFunc(events, func(e model.Event) bool { return !all && w.db.age(e.N) != age }))
	})
}

func (db *database) delete(t *table, events []model.Event) {
	var numbers []int
	for _, e := range events {
		numbers = append(numbers, e.N)
	}
	deleted := query[[]int](db, "with gone as (delete from "+t.name+" where n = any($1) returning n) select array_agg(n) from gone", numbers)
	for _, n := range deleted {
		db.model.Delete(n)
	}
	db.story.tell("(deleted %v)", deleted)
	db.story.tally["rows deleted by the user"] += len(deleted)
}

// updateRows gives half of the good rows a new transaction ID, and perhaps another payload.
func updateRows(w *world, t *table, payload bool, pick int) {
	if w.options[compacted] { // as for retypeColumn
		return
	}
	alter(w, t, func(events []model.Event) {
		var updated []int
		for i, e := range events {
			if e.Flawed || (i+pick)%2 == 1 && !e.Hidden {
				continue
			}
			updated = append(updated, e.N)
			if payload {
				value := fmt.Sprintf("value %d, changed in step %d", e.N, len(w.story.done))
				w.db.exec("update "+t.name+" set "+w.db.payload+" = $2 where n = $1", e.N, value)
				w.model.Change(e.N, value)
			} else {
				w.db.exec("update "+t.name+" set n = n where n = $1", e.N)
			}
		}
		w.story.tell("(updated %v)", updated)
		w.story.tally["rows updated by the user"] += len(updated)
	})
}

// markedAge is that of no other row. The totals cannot see an unsent row if rows of its own period are missing.
const markedAge = 30 * time.Hour

// mark lets a script mark a row as sent before polling has seen it, while a clean-up deletes the other rows. Only the totals can save that row.
func mark(w *world, t *table, pick int) {
	s, polls := w.db.source.(*poll)
	hasMarks := polls && s.sent != ""
	if !hasMarks || !w.options[audited] || w.bridge.mayHalt() {
		return
	}
	resume(w)
	w.db.transaction(func() { w.db.insert(t, []row{{topic: "a", key: "probe"}}, false) })
	audit(w)
	w.bridge.stop()
	n := w.model.Next()
	w.db.transaction(func() {
		w.db.ages[n] = markedAge
		w.gaps.unsent = append(w.gaps.unsent, w.db.insert(t, []row{{topic: "a", key: fmt.Sprint("marked", n)}}, true)...)
	})
	w.db.exec("update "+t.name+" set "+s.sent+" where n = $1", n)
	if pick%3 > 0 {
		w.db.delete(t, []model.Event{w.model.Event(n - 1)})
	}
	w.story.tally["rows marked by the user"]++
	prune(w)
	repairAll(w, pick)
}
