package sequences

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/sequences/model"
)

// exits adds to the exit codes of a command those that the world gives it a reason for.
func (w *world) exits(codes ...int) []int {
	if w.mayHalt() {
		codes = append(codes, exitPoison)
	}
	if w.disturbed {
		codes = append(codes, exitError, exitSlotLost, exitGap)
	}
	return codes
}

func recoverGap(w *world) {
	if !w.gap {
		return
	}
	w.stop()
	if !w.crashed { // else recover has to end the open transactions
		w.settle()
	}
	r := w.command("recover")
	needsResume := w.paused && strings.Contains(r.output, "the bridge is paused") // the events of the slot must come first
	w.expect(r, 0, either(w.mayHalt(), exitPoison, 0), either(needsResume, exitError, 0))
	if r.exit == 0 {
		w.slotLost, w.gap, w.disturbed = false, false, false
	}
	w.observe(model.Observation{Output: r.output})
}

// backfill replaces a lost slot as after a move to another server.
func backfill(w *world) {
	if !w.crashed { // else the command has to end the open transactions
		w.settle()
	}
	r := w.expect(w.command("init --backfill", "--accept-gap"), 0, either(w.mayHalt(), exitPoison, 0))
	if r.exit == 0 {
		w.slotLost, w.gap, w.disturbed = false, false, false
	}
	w.observe(model.Observation{Output: r.output})
}

func runRecover(w *world) {
	if !w.slotLost || w.mayHalt() {
		recoverGap(w)
		return
	}
	resume(w)
	w.deleteDiscarded()
	w.start("--recover")
	w.slotLost, w.gap, w.disturbed = false, false, false
	w.settle()
	w.stop() // it would also recover later gaps, at a time of its own
}

// acceptGap continues without the events of a gap. Then it recovers them, or leaves them to a repair.
func acceptGap(w *world, recoverLater bool) {
	if !w.gap || w.mayHalt() {
		return
	}
	w.stop()
	resume(w)
	w.rest()
	missed := slices.DeleteFunc(w.model.Hide(), func(n int) bool { return slices.Contains(w.unsent, n) })
	w.unnoticed = nil
	if w.slotLost {
		w.expect(w.command("init --accept-gap", "--no-backfill"), 0)
	}
	w.start(either(w.slotLost, nil, []string{"--accept-gap"})...)
	w.slotLost, w.gap, w.disturbed = false, false, false
	w.settle()
	w.stop()
	name := regexp.MustCompile(`gap-[\d-]+`).FindString(w.expect(w.quietly("checkpoint list"), 0).stdout)
	if recoverLater {
		w.observe(model.Observation{Output: w.expect(w.command("recover --from", name), 0).output})
		w.model.Reveal(missed)
	} else {
		w.unsent = append(w.unsent, missed...)
	}
	w.expect(w.quietly("checkpoint forget", name), 0)
}

// makeRoom is rest for a command that publishes by itself.
func (w *world) makeRoom() string {
	state := w.rest()
	if !w.broker.shared() {
		w.stop()
	}
	return state
}

// replay publishes the kept WAL again: all of it, or only what is before one of the commits.
func replay(w *world, pick int) {
	if !w.options[retain] { // it has begun with polling
		return
	}
	state := w.makeRoom()
	r := w.expect(w.quietly("replay window --json"), w.exits(0, exitError)...)
	from := regexp.MustCompile(`"from_lsn": ?"([^"]+)"`).FindStringSubmatch(r.stdout)
	if from == nil {
		return
	}
	args := []string{"--from-lsn", from[1]}
	if pick%3 == 0 && len(w.commits) > 0 {
		args = append(args, "--to-lsn", w.commits[pick/3%len(w.commits)])
		w.tell("the first %d commits", pick/3%len(w.commits)+1)
	}
	// It may refuse: the range may not be published yet, lack a column, or end with an old value.
	r = w.expect(w.command("replay --in-place", args...), w.exits(0, exitError, exitPoison)...)
	w.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp})
}

func replayTable(w *world) {
	state := w.makeRoom()
	r := w.expect(w.command("replay --in-place --from-table"), w.exits(0, either(w.options[compacted], exitError, 0))...)
	w.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp, Replayed: r.exit == 0})
}

// runChecked is run for a command that needs the bridge until it ends. A restart makes it notice a gap now, and not in the meantime.
func (w *world) runChecked() string {
	if w.disturbed {
		w.stop()
	}
	return w.run()
}

// decide makes a dead letter of the event that the bridge has halted before.
func decide(w *world) {
	if w.runChecked() != halted {
		return
	}
	var position string
	w.await("dlq show names the event", func() bool {
		position = regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+|row/\d+`).FindString(w.expect(w.quietly("dlq show"), 0).stdout)
		return position != ""
	})
	before := w.bridge.status()
	w.expect(w.command("dlq add", position), 0)
	w.await("the bridge follows the decision", func() bool { return w.bridge.status() != before })
	w.observed = false
	w.settle()
}

// retry retries the dead letters, and discards those of the event that choose returns. It returns the command's output.
func retry(w *world, choose func() int) string {
	byBridge := w.options[parkKeys] || !w.broker.shared()
	state := either(byBridge, w.runChecked, w.rest)()
	if len(w.letters) == 0 || byBridge && state != caughtUp {
		return ""
	}
	var args []string
	event := choose()
	chosen := func(l letter) bool { return l.event == event }
	for _, l := range w.letters {
		if chosen(l) {
			args = append(args, "--discard", l.position)
			w.tell("giving up %d", event)
		}
	}
	r := w.expect(w.command("dlq retry", args...), 0, exitError)
	w.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp, Discard: event})
	if args != nil && !slices.ContainsFunc(w.letters, chosen) && !slices.Contains(w.discarded, event) {
		w.discarded = append(w.discarded, event)
	}
	w.expect(r, either(len(w.letters) == 0, 0, exitError))
	return r.output
}

func reconcile(w *world, repair bool) {
	if w.runChecked() != caughtUp {
		return
	}
	r := w.command(either(repair, "reconcile --repair", "reconcile"), "--json")
	if !w.broker.readable() {
		w.expect(r, exitConfig)
		return
	}
	w.expect(r, 0, exitDiffer, either(repair && w.mayHalt(), exitPoison, 0))
	o := model.Observation{Output: r.output, CaughtUp: true}
	if r.exit != exitPoison {
		var results []struct {
			Agree   bool
			Verdict string
		}
		if err := json.NewDecoder(strings.NewReader(r.stdout)).Decode(&results); err != nil || len(results) != 1 {
			w.abort(stuck, "reconcile has printed no result: %v\n%s", err, r.output)
		}
		o.Verdict = &model.Verdict{Agree: results[0].Agree, Word: results[0].Verdict, Exit: r.exit}
		w.tell("%s", o.Verdict.Word)
	}
	// In a compacted topic a row without a record may stay unknown. The model sees to it that reconcile does not agree then.
	if repair && !w.mayHalt() && !w.options[compacted] {
		w.model.Reveal(w.unsent)
		w.unsent = nil
	}
	w.observe(o)
}

// find asks for one of the events that have a row.
func find(w *world, pick int) {
	w.rest()
	rows := slices.DeleteFunc(w.rows(), func(n int) bool { return w.model.Event(n).ID[0] == '-' }) // that would be a flag
	if len(rows) == 0 {
		return
	}
	slices.Sort(rows)
	e := w.model.Event(rows[pick%len(rows)])
	r := w.expect(w.command("find", e.ID, "--json"), 0, exitError)
	var reports []struct {
		Events []struct{ State, Table string }
	}
	if err := json.NewDecoder(strings.NewReader(r.stdout)).Decode(&reports); err != nil || len(reports) != 1 {
		w.abort(stuck, "find has printed no result: %v\n%s", err, r.output)
	}
	answer := &model.Answer{N: e.N}
	for _, found := range reports[0].Events {
		if found.Table == w.table(e.Table).name {
			answer.State = found.State
		}
	}
	w.tell("%d is %q", e.N, answer.State)
	w.observe(model.Observation{Output: r.output, Answer: answer})
}

// prune asks for all rows to be deleted, also while the bridge cannot confirm them.
func prune(w *world) {
	state, before := w.run(), len(w.rows())
	ready := state == caughtUp && !w.disturbed
	r := w.command("prune", "--keep", "1h", "--timeout", either(ready, "1m", "1s"))
	newTable := slices.ContainsFunc(w.tables, func(t *table) bool { return !t.known }) // it may refuse until the bridge has seen that
	w.expect(r, either(ready && !newTable, []int{0}, w.exits(0, exitError))...)
	left := w.rows()
	w.tell("-> rows %v", left)
	w.tally["rows pruned"] += before - len(left)
	w.tally["rows kept"] += len(left)
	w.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp})
}
