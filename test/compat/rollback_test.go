package compat

import (
	"regexp"
	"syscall"
	"testing"
)

// knownKeys matches the keys of the checkpoint topic that the latest release knows.
var knownKeys = regexp.MustCompile(`^(|/(poison|retry|retried|session|dlq/session)|/(saved|t|end|dead|replay)/.*` +
	`|/(streak|settled|left-out|letters|sources|poll|pause|totals|corrections|audit|parts|reload)/1` +
	`|/(ignored|destination|stop|repaired|pass|lost-wal)/1|/(totals|topic|instance)/1/.*|/ignored/2/.*)$`)

// eachRollback runs a parallel subtest for the release that users may go back to, with each delivery.
func eachRollback(t *testing.T, test func(w *world, old *version)) {
	onlyRelease(t, latest, func(t *testing.T, old *version) {
		for _, delivery := range []string{"at_least_once", "exactly_once"} {
			t.Run(delivery, func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				w.top = "delivery: " + delivery
				test(w, old)
			})
		}
	})
}

func TestRollBackAndForward(t *testing.T) {
	eachRollback(t, func(w *world, old *version) {
		w.outbox = "park_keys: true"
		w.ok(today, "init")
		w.insert("a1!", "a2")
		w.decide(today)
		w.insert("z1")
		w.catchUp(today).exits(0)
		w.insert("b1!", "b2", "c1!")
		w.decide(today, "--same-reason") // left for the release to carry out
		w.store("/of-a-later-version", "kept")
		before := w.state()

		w.insert("a3", "z2")
		w.catchUp(old).exits(0)
		w.delivered("z1", "z2")
		w.deadLetters(old, "a1!", "a2", "b1!", "b2", "c1!", "a3")
		w.insert("d1!", "e1!")
		discard := w.decide(old, "--same-reason") // left for today to carry out
		after := w.state()
		for key, value := range before {
			if !knownKeys.MatchString(key) && after[key] != value {
				w.Errorf("%s after the rollback: got %q, want %q", key, after[key], value)
			}
		}

		w.insert("b3", "d2", "z3")
		w.catchUp(today).exits(0)
		w.delivered("z1", "z2", "z3")
		w.maxRecord = "8KiB"
		bridge := w.run(today, "streaming")
		w.ok(old, "dlq", "retry", "--discard", discard)
		w.deadLetters(today)
		bridge.stop().exits(0)

		w.insert("a4", "d3") // the release must see that their keys are free
		w.catchUp(old).exits(0)
		w.deadLetters(old)
		w.delivered("a1!", "a2", "a3", "a4", "b1!", "b2", "b3", "c1!", "d2", "d3", "e1!", "z1", "z2", "z3")
	})
}

func TestOldStandby(t *testing.T) {
	eachRollback(t, func(w *world, old *version) {
		w.outbox = "park_keys: true, on_poison: dead_letter"
		w.ok(old, "init")
		leader := w.run(today, "streaming")
		handOver := func(to *version, signal syscall.Signal, ids ...string) {
			standby := w.run(to, "standby")
			w.insert(ids...)
			w.awaitConfirmed(leader)
			leader.signal(signal).Wait()
			leader = standby
			w.awaitState(leader, "streaming")
		}
		handOver(old, syscall.SIGKILL, "a1!", "a2", "z1")
		handOver(today, syscall.SIGKILL, "a3", "b1!", "z2")
		w.maxRecord = "8KiB"
		handOver(old, syscall.SIGTERM, "a4", "b2", "z3")
		w.delivered("z1", "z2", "z3")
		w.ok(today, "dlq", "retry") // the release does the work
		handOver(today, syscall.SIGTERM, "a5")
		w.insert("a6", "b3")
		w.awaitConfirmed(leader)
		w.deadLetters(today)
		w.delivered("a1!", "a2", "a3", "a4", "a5", "a6", "b1!", "b2", "b3", "z1", "z2", "z3")
		w.ok(today, "reconcile")
	})
}
