package compat

import "testing"

// The second release records no exceptions, so today's record of what was delivered must not reach across the time in which it ran.
func TestPruneKeepsWhatARollbackHasNotSent(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.outbox = "time_column: written, on_poison: dead_letter"
		w.ok(today, "init")
		w.insert("a1")
		w.catchUp(today).exits(0)

		w.dropSlot()
		w.insert("b1")
		w.ok(old, "init", "--accept-gap", "--no-backfill")
		w.insert("c1!", "a2")
		w.catchUp(old).exits(0)

		bridge := w.run(today, "streaming")
		w.insert("a3")
		w.awaitConfirmed(bridge)
		w.delivered("a1", "a2", "a3")
		w.ok(old, "checkpoint", "forget", texts(w.ok(today, "checkpoint", "list", "--json"), ".saved[].name")[0]) // else prune refuses
		w.ok(today, "prune", "--keep", "7d")
		contains(t, w.text("select coalesce(string_agg(id, ' '), '') from outbox"), "b1", "c1!")
	})
}
