package compat

import "testing"

// Today's record of what was delivered must not cover what the release has left out.
func TestPruneKeepsWhatARollbackHasNotSent(t *testing.T) {
	onlyRelease(t, latest, func(t *testing.T, old *version) {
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

func TestANightlyPruneEmptiesTheTableAfterAnUpgradeAndARollback(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		for _, options := range []string{"audit: false", "audit: true"} {
			t.Run(options, func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				w.exec("alter table outbox alter written set default '2020-01-01'")
				use := func() {
					w.outbox = "time_column: written"
					w.database = options
				}
				prunesAll := func(v *version, id string) {
					bridge := w.run(v, "streaming")
					w.insert(id)
					if !old.isAtLeast(third) { // it has recorded no delivery, so its rows are looked for once
						contains(t, w.ok(v, "repair"), "no row is missing")
					}
					bridge.await("an empty table", func() bool {
						w.ok(v, "prune", "--keep", "7d")
						return w.text("select count(*)::text from outbox") == "0"
					})
					bridge.stop().exits(0)
				}
				if old.isAtLeast(fourth) {
					use()
				}
				w.ok(old, "init")
				w.insert("a1")
				w.catchUp(old).exits(0)

				use()
				w.ok(today, "init")
				prunesAll(today, "a2")
				if old == latest {
					prunesAll(old, "a3")
					prunesAll(today, "a4")
				}
			})
		}
	})
}
