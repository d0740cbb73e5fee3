package compat

import (
	"strings"
	"testing"
)

func TestOldDecisionCounts(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.ok(old, "init")
		w.insert("a1!", "b1")
		at := w.decide(old)
		contains(t, w.ok(today, "dlq", "show"), at)
		w.catchUp(today).exits(0)
		w.delivered("b1")
		w.deadLetters(today, "a1!")
	})
}

// The first release wrote the dead letter together with the decision. If the bridge published the event too, a retry would repeat it.
func TestOldDecisionWithItsCauseCorrected(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.ok(old, "init")
		w.insert("a1!", "b1")
		w.decide(old)
		w.maxRecord = "8KiB"
		w.catchUp(today).exits(0)
		w.ok(today, "dlq", "retry")
		w.delivered("a1!", "b1")
		w.deadLetters(today)
	})
}

// A dead letter of the first release does not have the types of the columns. Postgres sends bytea in hex, which must not be published so.
func TestOldDeadLetterIsRetried(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		for _, column := range []string{"jsonb", "bytea"} {
			t.Run(column, func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				w.exec("alter table outbox alter payload type " + column + " using null")
				w.publishMessages("")
				w.ok(old, "init")
				w.insert("a1!")
				w.decide(old)
				w.emit("b1!", "")
				w.decide(old)
				w.catchUp(old).exits(0)
				w.exec("delete from outbox")
				w.start(today, "dlq", "retry").exits(1)
				w.deadLetters(today, "a1!", "b1!")
				w.maxRecord = "8KiB"
				w.ok(today, "dlq", "retry")
				w.delivered("a1!", "b1!")
				w.deadLetters(today)
			})
		}
	})
}

// The headers of such a dead letter have the beginning of the id, and its hash.
func TestOldDeadLetterWithALongID(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w, id := newWorld(t), strings.Repeat("a", 1500)
		w.outbox, w.maxRecord = "on_poison: dead_letter", "2KiB"
		w.ok(old, "init")
		w.insert(id)
		w.catchUp(old).exits(0)
		w.maxRecord = "8KiB"
		w.dropSlot()
		w.ok(today, "recover")
		w.delivered()
		w.ok(today, "dlq", "retry")
		w.delivered(id)
	})
}
