package sequences

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// replay publishes the kept WAL again: all of it, also with a pause, or only what is before one of the commits.
func replay(w *world, pick int) {
	if !w.options[retain] { // it has begun with polling
		return
	}
	state := w.makeRoom()
	r := w.story.expect(w.cli.quietly("replay window --json"), w.exits(0, exitError)...)
	from := regexp.MustCompile(`"from_lsn": ?"([^"]+)"`).FindStringSubmatch(r.stdout)
	if from == nil {
		return
	}
	args := []string{"--from", from[1]}
	if pick%3 == 0 && len(w.db.commits) > 0 {
		args = append(args, "--until", w.db.commits[pick/3%len(w.db.commits)])
		w.story.tell("the first %d commits", pick/3%len(w.db.commits)+1)
	}
	if pick%3 == 1 {
		args = append(args, "--pause")
		w.story.tell("with --pause")
	}
	// It may refuse: the range may not be published yet, lack a column, or end with an old value.
	r = w.story.expect(w.command("replay --in-place", args...), w.exits(0, exitError, exitPoison)...)
	if strings.Contains(r.output, "The pause stays") {
		w.story.expect(w.command("resume"), 0)
	}
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp})
}

// replayTable replays all rows, or sometimes those of one key.
func replayTable(w *world, pick int) {
	state := w.makeRoom()
	var args []string
	if rows := w.db.rows(); pick%3 == 0 && len(rows) > 0 {
		args = []string{"--key=" + cmp.Or(w.model.Event(slices.Max(rows)).Key, "k")}
		w.story.tell("with %s", args[0])
	}
	mayFail := w.options[compacted] || args != nil // the key may have no row that can be published
	r := w.story.expect(w.command("replay --in-place --from-table", args...), w.exits(0, either(mayFail, exitError, 0))...)
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp, Replayed: r.exit == 0 && args == nil})
}

// decide makes a dead letter of the event that the bridge has halted before.
func decide(w *world) {
	if w.bridge.runChecked() != halted {
		return
	}
	var position string
	w.bridge.await("dlq show names the event", func() bool {
		position = regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+|row/\d+`).FindString(w.story.expect(w.cli.quietly("dlq show"), 0).stdout)
		return position != ""
	})
	before := w.bridge.process.status()
	w.story.expect(w.command("dlq add", position), 0)
	w.bridge.await("the bridge follows the decision", func() bool { return w.bridge.process.status() != before })
	w.observer.invalidate()
	w.bridge.settle()
}

// retry retries the dead letters, and discards those of the event that choose returns. It returns the command's output.
func retry(w *world, choose func() int) string {
	byBridge := w.options[parkKeys] || !w.broker.shared()
	state := either(byBridge, w.bridge.runChecked, w.bridge.rest)()
	if len(w.observer.letters) == 0 || byBridge && state != caughtUp {
		return ""
	}
	var args []string
	event := choose()
	chosen := func(l letter) bool { return l.event == event }
	for _, l := range w.observer.letters {
		if chosen(l) {
			args = append(args, "--discard", l.position)
			w.story.tell("giving up %d", event)
		}
	}
	if args != nil && event%2 == 0 { // the retry then finds it discarded
		r := w.story.expect(w.command("dlq discard", args[1]), 0, exitError)
		w.observer.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp, Discard: event})
	}
	r := w.story.expect(w.command("dlq retry", args...), 0, exitError)
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: state == caughtUp, Discard: event})
	if args != nil && !slices.ContainsFunc(w.observer.letters, chosen) && !slices.Contains(w.db.discarded, event) {
		w.db.discarded = append(w.db.discarded, event)
	}
	w.story.expect(r, either(len(w.observer.letters) == 0, 0, exitError))
	return r.output
}

func reconcile(w *world, repair bool) {
	if w.bridge.runChecked() != caughtUp {
		return
	}
	r := w.command(either(repair, "reconcile --repair", "reconcile"), "--json")
	if !w.broker.readable() {
		w.story.expect(r, exitConfig)
		return
	}
	w.story.expect(r, 0, exitDiffer, either(repair && w.bridge.mayHalt(), exitPoison, 0))
	o := model.Observation{Output: r.output, CaughtUp: true}
	if r.exit != exitPoison {
		var results []struct {
			Agree   bool
			Verdict string
		}
		if err := json.NewDecoder(strings.NewReader(r.stdout)).Decode(&results); err != nil || len(results) != 1 {
			w.story.abort(stuck, "reconcile has printed no result: %v\n%s", err, r.output)
		}
		o.Verdict = &model.Verdict{Agree: results[0].Agree, Word: results[0].Verdict, Exit: r.exit}
		o.Repaired = repair && o.Verdict.Agree && !strings.Contains(r.output, "the audit does not learn")
		w.story.tell("%s", o.Verdict.Word)
	}
	// In a compacted topic a row without a record may stay unknown. The model sees to it that reconcile does not agree then.
	if repair && !w.bridge.mayHalt() && !w.options[compacted] {
		w.model.Reveal(w.gaps.unsent)
		w.gaps.unsent = nil
	}
	w.observer.observe(o)
}

// find asks for one of the events that have a row.
func find(w *world, pick int) {
	w.bridge.rest()
	if rows := findable(w); len(rows) > 0 {
		findEvent(w, rows[pick%len(rows)])
	}
}

// findable returns the events whose rows find must name.
func findable(w *world) []int {
	rows := slices.DeleteFunc(w.db.rows(), func(n int) bool { return w.model.Event(n).ID[0] == '-' }) // that would be a flag
	rows = slices.DeleteFunc(rows, w.mayExpire)
	slices.Sort(rows)
	return rows
}

// findEvent returns the state of event n.
func findEvent(w *world, n int) string {
	e := w.model.Event(n)
	r := w.story.expect(w.command("find", e.ID, "--json"), 0, exitError)
	var reports []struct {
		Events []struct{ State, Table string }
	}
	if err := json.NewDecoder(strings.NewReader(r.stdout)).Decode(&reports); err != nil || len(reports) != 1 {
		w.story.abort(stuck, "find has printed no result: %v\n%s", err, r.output)
	}
	answer := &model.Answer{N: e.N}
	for _, found := range reports[0].Events {
		if found.Table == w.db.table(e.Table).name {
			answer.State = found.State
		}
	}
	w.story.tell("%d is %q", e.N, answer.State)
	w.observer.observe(model.Observation{Output: r.output, Answer: answer})
	return answer.State
}

// prune asks for all rows to be deleted, also while the bridge cannot confirm them.
func prune(w *world) {
	state, before := w.bridge.run(), len(w.db.rows())
	ready := state == caughtUp && !w.gaps.disturbed
	r := w.command("prune", "--json", "--keep", "1h", "--timeout", either(ready, "1m", "1s"))
	w.story.expect(r, either(ready && !w.db.hasNewTable(), []int{0}, w.exits(0, exitError))...)
	left := w.db.rows()
	w.story.tell("-> rows %v", left)
	w.story.tally["rows pruned"] += before - len(left)
	w.story.tally["rows kept"] += len(left)
	o := model.Observation{Output: r.output, CaughtUp: state == caughtUp}
	if r.exit == 0 { // an error reports all rows
		o.Cleaning = &model.Cleaning{Reported: keptRows(w, r)}
	}
	w.observer.observe(o)
}

// keptRows returns how many old rows prune says that it has left.
func keptRows(w *world, r result) (rows int) {
	type report struct {
		Tables []struct {
			Kept int `json:"kept_rows"`
		}
	}
	for _, t := range decode[report](w, r)[0].Tables {
		rows += t.Kept
	}
	return rows
}
