package sequences

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// addNames gives some seeds the steps in which a name can mislead walferry: a template that also matches the
// dead-letter topic, and a schema whose former name stays in the stream.
func (p *plan) addNames() {
	d := dice{rand.New(rand.NewPCG(p.seed, 11))}
	if p.broker == "kafka" {
		p.options[topicByValue] = d.chance(60)
		if d.chance(70) {
			p.insert(p.earlyPlace(d), d.step(0, "delete-letters"))
		}
	}
	if p.source == "wal" && p.options[pattern] && d.chance(50) {
		p.options[postgres15] = d.chance(80)
		p.insert(p.earlyPlace(d), d.step(0, "rename-schema"))
	}
}

// deleteLetters deletes the dead-letter topic. The rows of its letters are then their last copy.
func deleteLetters(w *world, t *table, pick int) {
	hasDiscarded := slices.ContainsFunc(w.story.done, func(s step) bool { return s.verb == "discard" }) // only the topic knows that
	keepsRows := !w.model.Deletes
	if hasDiscarded || !keepsRows || !w.options[deadLetter] || !canEdit(w) {
		return
	}
	w.db.transaction(func() { w.db.insert(t, []row{{"a", "letter", "big"}, {"a", "letter", ""}}, false) })
	if w.bridge.run() != caughtUp || len(w.observer.letters) == 0 {
		return
	}
	w.bridge.stop()
	_, err := kadm.NewClient(w.broker.(*kafka).client).DeleteTopic(w.ctx, w.name+".dead-letters")
	w.story.check(err)
	lost := w.model.LoseLetters()
	w.gaps.unsent = append(w.gaps.unsent, lost...)
	w.story.tell("-> lost %v", lost)
	w.story.tally["letters lost with their topic"] += len(lost)
	prune(w)
	repairAll(w, pick)
}

// renameSchema prepares a tenant in a schema that the pattern does not match, and renames it under the running bridge.
func renameSchema(w *world, pick int) {
	if !canEdit(w) {
		return
	}
	write := func(t *table, hidden bool) (events []int) {
		w.db.transaction(func() { events = w.db.insert(t, []row{{topic: "a", key: fmt.Sprint("own", w.model.Next())}}, hidden) })
		return events
	}
	var t *table
	w.db.transaction(func() {
		t = w.db.createTable()
		w.db.wal().include(t.name)
		w.db.exec("alter schema " + t.schema() + " rename to staging")
	})
	w.db.exec("insert into staging.outbox (id, n) values (0, 0); delete from staging.outbox")
	write(w.db.tables[0], false)
	w.bridge.await("the stream has had the former name", w.db.source.confirmed)

	heard := len(w.bridge.process.output())
	w.db.exec("alter schema staging rename to " + t.schema())
	w.bridge.await("the bridge has found the table", func() bool {
		return strings.Contains(w.bridge.process.output()[heard:], "the patterns of outbox have changed")
	})
	write(w.db.tables[0], false)
	w.bridge.await("the bridge follows the table", w.db.source.confirmed)
	events := write(t, w.options[postgres15])
	if w.options[postgres15] {
		w.gaps.unsent = append(w.gaps.unsent, events...)
	}
	w.story.tally["schemas renamed under the bridge"]++
	prune(w)
	repairAll(w, pick)
	write(t, false)
	w.bridge.settle()
}

// awaitsWalsender reports whether the log announces a new session that has not begun yet.
func (p *process) awaitsWalsender() bool {
	log := p.output()
	return strings.LastIndex(log, "has changed its schema") > strings.LastIndex(log, "server_version")
}
