package sequences

import (
	"maps"
	"slices"
	"strings"
	"time"
)

func do(w *world, s step) {
	t := w.tables[s.pick%len(w.tables)]
	if w.polls() && slices.Contains(walVerbs, s.verb) {
		refuseWAL(w, s.pick)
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
		"commit-late":    func() { commitLate(w, t, s.rows) },
		"switch-to-wal":  func() { switchToWAL(w, t, s.rows, s.pick%4 < 2) },
		"backlog":        func() { backlog(w, s) },
		"lose-slot":      func() { loseSlot(w) },
		"unpublish":      func() { unpublish(w, t, s.rows) },
		"add-tenant":     func() { addTenant(w, s.rows) },
		"configure":      func() { toggle(w, s.option, w.reconfigure) },
		"reload":         func() { reload(w, s, write) },
		"pause":          func() { pause(w, write) },
		"resume":         func() { resume(w) },
		"rename-table":   func() { renameTable(w, t, s.rows) },
		"rename-column":  func() { renameColumn(w, t, s.rows) },
		"retype-column":  func() { retypeColumn(w, t, s.rows) },
		"drop-column":    func() { dropColumn(w, t, s.rows) },
		"partition":      func() { partitionTable(w, t, s.rows) },
		"replace-table":  func() { replaceTable(w, t, s.rows) },
		"forget-table":   func() { forgetTable(w, t, s.rows) },
		"rewrite-table":  func() { rewriteTable(w, t, s, variant) },
		"attach":         func() { attach(w, t, s.rows, variant) },
		"recreate-topic": func() { recreateTopic(w, t, variant == "running", s.pick) },
		"hold-back":      func() { holdBack(w, t, s, variant) },
		"find":           func() { find(w, s.pick) },
		"compact":        func() { compact(w) },
		"recover":        func() { recoverGap(w) },
		"run-recover":    func() { runRecover(w) },
		"accept-gap":     func() { acceptGap(w, s.pick%2 == 0) },
		"replay":         func() { replay(w, s.pick) },
		"replay-table":   func() { replayTable(w) },
		"dlq-add":        func() { decide(w) },
		"retry":          func() { retry(w, func() int { return 0 }) },
		"discard":        func() { retry(w, func() int { return w.letters[s.pick%min(2, len(w.letters))].event }) },
		"reconcile":      func() { reconcile(w, false) },
		"repair":         func() { reconcile(w, true) },
		"prune":          func() { prune(w) },
		"clean-up":       func() { cleanUp(w) },
	}[verb]()
}

// rest is settle for a step that needs no bridge. A killed one is started all the same, which ends its open transactions.
func (w *world) rest() string {
	if w.crashed {
		w.start()
	}
	return w.settle()
}

func loseSlot(w *world) {
	w.stop()
	w.wal().lose()
	w.slotLost, w.gap, w.disturbed = true, true, true
}

// unpublish writes rows while their table is not in the publication. A running bridge may take seconds to notice.
func unpublish(w *world, t *table, rows []row) {
	w.transaction(func() {
		w.wal().exclude(t.name)
		hidden := either(t.known, &w.unnoticed, &w.unsent)
		*hidden = append(*hidden, w.insert(t, rows, true)...)
		w.wal().include(t.name)
	})
	w.gap, w.disturbed = w.gap || t.known, true
}

// addTenant creates a table. Its first rows come too early, before it is in the publication. Polling finds them all the same.
func addTenant(w *world, rows []row) {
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
func toggle(w *world, o option, apply func(change func())) {
	if !w.supports(o) {
		refuse(w, o)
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

func compact(w *world) {
	if w.options[compacted] {
		w.rest()
		w.broker.(compactor).compact()
		w.tally["compactions"]++
	}
}

// cleanUp corrects the configuration and uses each remedy. Whatever came before, that must leave nothing to wait for.
func cleanUp(w *world) {
	resume(w)
	if w.run() != caughtUp || len(w.letters)+len(w.unsent) > 0 || w.disturbed {
		w.stop()
		maps.Copy(w.options, options{deadLetter: true, largeRecords: true, onlyTopicA: false})
		w.model.Reconfigured = true
		w.writeConfig()
		w.run()
		recoverGap(w)
		if w.run() != caughtUp {
			w.abort(stuck, "the bridge does not run after recover")
		}
		w.disturbed = false
		if len(w.unsent) > 0 {
			reconcile(w, true)
		}
		for _, l := range w.letters {
			if e := w.model.Event(l.event); e.Topic == "" || e.Key == "" {
				retry(w, func() int { return e.N })
			}
		}
		if output := retry(w, func() int { return 0 }); len(w.letters) > 0 {
			w.abort(stuck, "dead letters are left whose cause is corrected\n%s", output)
		}
		reconcile(w, false)
	}
	prune(w)
}
