package sequences

import (
	"maps"
	"slices"
	"strings"
	"time"
)

func (w *world) do(s step) {
	t := w.tables[s.pick%len(w.tables)]
	if w.polls() && slices.Contains(walVerbs, s.verb) {
		w.refuseWAL(s.pick)
		return
	}
	write := func() { w.transaction(func() { w.insert(t, s.rows, false) }) }
	verb, variant, _ := strings.Cut(s.verb, "/")
	map[string]func(){
		"write":     write,
		"bad-row":   write,
		"roll-back": func() { w.rollBack(t, s.rows) },
		"rewrite":   w.rewrite,
		"run":       func() { w.run() },
		"stop":      w.stop,
		"kill": func() {
			w.run()
			write()
			<-time.After(time.Duration(s.pick) * time.Millisecond) // any moment is right: before the records, or before their checkpoint
			w.kill()
		},
		"commit-late":    func() { w.commitLate(t, s.rows) },
		"switch-to-wal":  func() { w.switchToWAL(t, s.rows, s.pick%4 < 2) },
		"backlog":        func() { w.backlog(s) },
		"lose-slot":      w.loseSlot,
		"unpublish":      func() { w.unpublish(t, s.rows) },
		"add-tenant":     func() { w.addTenant(s.rows) },
		"configure":      func() { w.toggle(s.option, w.reconfigure) },
		"reload":         func() { w.reload(s, write) },
		"pause":          func() { w.pause(write) },
		"resume":         w.resume,
		"rename-table":   func() { w.renameTable(t, s.rows) },
		"rename-column":  func() { w.renameColumn(t, s.rows) },
		"retype-column":  func() { w.retypeColumn(t, s.rows) },
		"drop-column":    func() { w.dropColumn(t, s.rows) },
		"partition":      func() { w.partition(t, s.rows) },
		"replace-table":  func() { w.replaceTable(t, s.rows) },
		"forget-table":   func() { w.forgetTable(t, s.rows) },
		"rewrite-table":  func() { w.rewriteTable(t, s, variant) },
		"attach":         func() { w.attach(t, s.rows, variant) },
		"recreate-topic": func() { w.recreateTopic(t, variant == "running", s.pick) },
		"hold-back":      func() { w.holdBack(t, s, variant) },
		"find":           func() { w.find(s.pick) },
		"compact":        w.compact,
		"recover":        w.recover,
		"run-recover":    w.runRecover,
		"accept-gap":     func() { w.acceptGap(s.pick%2 == 0) },
		"replay":         func() { w.replay(s.pick) },
		"replay-table":   w.replayTable,
		"dlq-add":        w.decide,
		"retry":          func() { w.retry(func() int { return 0 }) },
		"discard":        func() { w.retry(func() int { return w.letters[s.pick%min(2, len(w.letters))].event }) },
		"reconcile":      func() { w.reconcile(false) },
		"repair":         func() { w.reconcile(true) },
		"prune":          w.prune,
		"clean-up":       w.cleanUp,
	}[verb]()
}

// rest is settle for a step that needs no bridge. A killed one is started all the same, which ends its open transactions.
func (w *world) rest() string {
	if w.crashed {
		w.start()
	}
	return w.settle()
}

func (w *world) loseSlot() {
	w.stop()
	w.wal().lose()
	w.slotLost, w.gap, w.disturbed = true, true, true
}

// unpublish writes rows while their table is not in the publication. A running bridge may take seconds to notice.
func (w *world) unpublish(t *table, rows []row) {
	w.transaction(func() {
		w.wal().exclude(t.name)
		hidden := either(t.known, &w.unnoticed, &w.unsent)
		*hidden = append(*hidden, w.insert(t, rows, true)...)
		w.wal().include(t.name)
	})
	w.gap, w.disturbed = w.gap || t.known, true
}

// addTenant creates a table. Its first rows come too early, before it is in the publication. Polling finds them all the same.
func (w *world) addTenant(rows []row) {
	if w.polls() {
		w.reconfigure(func() {
			w.transaction(func() { w.insert(w.createTable(), rows, false) })
			w.writeConfig()
			w.expect(w.command("init"), 0)
		})
		return
	}
	create := func() {
		w.transaction(func() {
			t := w.createTable()
			w.unsent = append(w.unsent, w.insert(t, rows, true)...)
			w.wal().include(t.name)
		})
	}
	if w.options[pattern] {
		create()
	} else {
		w.reconfigure(create)
	}
}

// reconfigure makes a change, writes the configuration, and restarts the bridge if there is one.
func (w *world) reconfigure(change func()) {
	state := w.rest()
	w.stop()
	change()
	w.writeConfig()
	if state != down {
		w.run()
	}
}

// toggle turns an option on or off, and leaves it to apply to tell the bridge.
func (w *world) toggle(o option, apply func(change func())) {
	if !w.supports(o) {
		w.refuse(o)
		return
	}
	apply(func() {
		w.options[o] = !w.options[o]
		w.tell("%s=%t", o, w.options[o])
		w.model.Reconfigured = true
		w.model.ExactlyOnce = w.model.ExactlyOnce && w.options[exactlyOnce]
		if o == tenantHeader {
			for _, t := range w.tables {
				w.addTenantColumn(t)
			}
		}
	})
}

func (w *world) compact() {
	if w.options[compacted] {
		w.rest()
		w.broker.(compactor).compact()
		w.tally["compactions"]++
	}
}

// cleanUp corrects the configuration and uses each remedy. Whatever came before, that must leave nothing to wait for.
func (w *world) cleanUp() {
	w.resume()
	if w.run() != caughtUp || len(w.letters)+len(w.unsent) > 0 || w.disturbed {
		w.stop()
		maps.Copy(w.options, options{deadLetter: true, largeRecords: true, onlyTopicA: false})
		w.model.Reconfigured = true
		w.writeConfig()
		w.run()
		w.recover()
		if w.run() != caughtUp {
			w.abort(stuck, "the bridge does not run after recover")
		}
		w.disturbed = false
		if len(w.unsent) > 0 {
			w.reconcile(true)
		}
		for _, l := range w.letters {
			if e := w.model.Event(l.event); e.Topic == "" || e.Key == "" {
				w.retry(func() int { return e.N })
			}
		}
		if output := w.retry(func() int { return 0 }); len(w.letters) > 0 {
			w.abort(stuck, "dead letters are left whose cause is corrected\n%s", output)
		}
		w.reconcile(false)
	}
	w.prune()
}
