package sequences

import (
	"maps"
	"slices"
	"strings"
	"time"
)

func do(w *world, s step) {
	t := w.db.tables[s.pick%len(w.db.tables)]
	if w.db.polls() && slices.Contains(walVerbs, s.verb) {
		refuseWAL(w, s.pick)
		return
	}
	if endsReader(s.verb) {
		dropReader(w)
	}
	if b, ok := w.broker.(batcher); ok && s.pick%2 == 0 && slices.Contains([]string{"write", "kill", "pause", "reload"}, s.verb) && len(s.rows) > 0 {
		s.rows = slices.Concat(s.rows, slices.Repeat(s.rows[:1], b.busyRows()))
	}
	write := func() { w.db.transaction(func() { w.db.insert(t, s.rows, false) }) }
	verb, variant, _ := strings.Cut(s.verb, "/")
	map[string]func(){
		"write":     write,
		"bad-row":   write,
		"roll-back": func() { w.db.rollBack(t, s.rows) },
		"rewrite":   w.db.rewriteDiscarded,
		"run":       func() { w.bridge.run() },
		"stop":      w.bridge.stop,
		"kill": func() {
			w.bridge.run()
			write()
			<-time.After(time.Duration(s.pick) * time.Millisecond) // any moment is right: before the records, or before their checkpoint
			w.bridge.kill()
		},
		"commit-late":    func() { commitLate(w, t, s.rows) },
		"switch-to-wal":  func() { switchToWAL(w, t, s.rows, s.pick%4 < 2) },
		"backlog":        func() { backlog(w, s) },
		"lose-slot":      func() { loseSlot(w) },
		"unpublish":      func() { unpublish(w, t, s.rows) },
		"add-tenant":     func() { addTenant(w, s.rows) },
		"configure":      func() { toggle(w, s.option, w.reconfigure) },
		"reload":         func() { reload(w, s, write) },
		"edit-limits":    func() { editLimits(w, s, write) },
		"edit-retain":    func() { editRetain(w, s, write) },
		"edit-refused":   func() { editRefused(w, s, variant, write) },
		"edit-ignore":    func() { ignoreTopic(w, t, s) },
		"edit-take-back": func() { takeTopicBack(w, t, s, variant) },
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
		"delete-topic":   func() { deleteTopic(w, t, s, variant) },
		"delete-letters": func() { deleteLetters(w, t, s.pick) },
		"rename-schema":  func() { renameSchema(w, s.pick) },
		"hold-back":      func() { holdBack(w, t, s, variant) },
		"find":           func() { find(w, s.pick) },
		"compact":        func() { compact(w) },
		"recover":        func() { recoverGap(w) },
		"run-recover":    func() { runRecover(w) },
		"accept-gap":     func() { acceptGap(w, s.pick%2 == 0) },
		"replay":         func() { replay(w, s.pick) },
		"replay-table":   func() { replayTable(w, s.pick) },
		"dlq-add":        func() { decide(w) },
		"retry":          func() { retry(w, func() int { return 0 }) },
		"discard": func() {
			retry(w, func() int { return w.observer.letters[s.pick%min(2, len(w.observer.letters))].event })
		},
		"reconcile":    func() { reconcile(w, false) },
		"repair":       func() { reconcile(w, true) },
		"prune":        func() { prune(w) },
		"audit":        func() { audit(w) },
		"audit-repair": func() { repairAudit(w) },
		"await-keep":   func() { awaitKeep(w) },
		"repair-yes":   func() { repairAll(w, s.pick) },
		"delete":       func() { deleteRows(w, t, variant == "all", s.pick) },
		"update":       func() { updateRows(w, t, variant == "payload", s.pick) },
		"mark":         func() { mark(w, t, s.pick) },
		"add-reader":   func() { addReader(w, t, s.rows) },
		"run-reader":   func() { runReader(w); prune(w) },
		"join-table":   func() { joinTable(w, s.rows, s.pick%2 == 0) },
		"move":         func() { move(w, t, s, variant) },
		"clean-up":     func() { cleanUp(w) },
	}[verb]()
}

// addTenant creates a table. Its first rows come too early, before it is in the publication. Polling finds them all the same.
func addTenant(w *world, rows []row) {
	if w.db.polls() {
		w.reconfigure(func() {
			w.db.transaction(func() { w.db.insert(w.db.createTable(), rows, false) })
			w.config.write()
			w.story.expect(w.command("init"), 0)
		})
		return
	}
	create := func() {
		w.db.transaction(func() {
			t := w.db.createTable()
			w.gaps.unsent = append(w.gaps.unsent, w.db.insert(t, rows, true)...)
			w.db.wal().include(t.name)
		})
	}
	if w.options[pattern] {
		create()
	} else {
		w.reconfigure(create)
	}
}

// toggle turns an option on or off, and leaves it to apply to tell the bridge.
func toggle(w *world, o option, apply func(change func())) {
	if !w.config.supports(o) {
		refuse(w, o)
		return
	}
	apply(func() {
		w.options[o] = !w.options[o]
		w.story.tell("%s=%t", o, w.options[o])
		w.model.Reconfigured = true
		w.model.ExactlyOnce = w.model.ExactlyOnce && w.options[exactlyOnce]
		if o == tenantHeader {
			for _, t := range w.db.tables {
				w.db.addTenantColumn(t)
			}
		}
	})
}

func compact(w *world) {
	if w.options[compacted] {
		w.bridge.rest()
		w.broker.(compactor).compact()
		w.story.tally["compactions"]++
	}
}

// cleanUp corrects the configuration and uses each remedy. Whatever came before, that must leave nothing to wait for.
func cleanUp(w *world) {
	resume(w)
	if w.bridge.run() != caughtUp || len(w.observer.letters)+len(w.gaps.unsent) > 0 || w.gaps.disturbed {
		w.bridge.stop()
		maps.Copy(w.options, options{deadLetter: true, largeRecords: true, onlyTopicA: false})
		w.model.Reconfigured = true
		w.config.write()
		w.bridge.run()
		recoverGap(w)
		if w.bridge.run() != caughtUp {
			w.story.abort(stuck, "the bridge does not run after recover")
		}
		w.gaps.disturbed = false
		if len(w.gaps.unsent) > 0 {
			reconcile(w, true)
		}
		for _, l := range w.observer.letters {
			if e := w.model.Event(l.event); e.Topic == "" || e.Key == "" {
				retry(w, func() int { return e.N })
			}
		}
		output := retry(w, func() int { return 0 })
		if len(w.observer.letters) > 0 {
			w.story.abort(stuck, "dead letters are left whose cause is corrected\n%s", output)
		}
		reconcile(w, false)
	}
	takeTopicBack(w, w.db.tables[0], step{verb: "edit-take-back/replay"}, "replay")
	prune(w)
}
