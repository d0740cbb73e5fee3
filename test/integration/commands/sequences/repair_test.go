package sequences

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// decode reads the JSON that a command has printed.
func decode[T any](w *world, r result) []T {
	var all []T
	err := json.NewDecoder(strings.NewReader(r.stdout)).Decode(&all)
	if err != nil || len(all) == 0 {
		w.story.abort(stuck, "%s has printed no result: %v\n%s", r.name, err, r.output)
	}
	return all
}

// repairAll runs `walferry repair`. If that succeeds, no row is unsent, and no other command may say otherwise.
func repairAll(w *world, pick int) {
	if w.bridge.runChecked() != caughtUp || w.gaps.disturbed {
		return
	}
	unsent := w.gaps.unsent
	if repaired := either(*repairFlags, repairByFlags, repair)(w); !repaired {
		return
	}
	w.model.Reveal(unsent)
	w.gaps.unsent = nil
	w.observer.invalidate() // the rows that were unsent are owed now
	if w.bridge.run() != caughtUp {
		return
	}
	doubts := slices.Concat(doubtsOfAudit(w), doubtsOfDoctor(w), doubtsOfFind(w, unsent, pick), doubtsOfPrune(w))
	w.story.tally["repairs that all commands were asked about"]++
	w.observer.observe(model.Observation{CaughtUp: true, AfterRepair: true, Doubts: doubts})
}

// repair reports whether the command has succeeded. It may refuse a row that needs a decision, or one that could replace a newer value.
func repair(w *world) bool {
	w.makeRoom()
	mayRefuse := w.bridge.mayHalt() || w.options[compacted]
	r := w.command("repair --yes")
	needsSettle := strings.Contains(r.output, "has other content under") // nothing tells an updated row from one that was never sent
	w.story.expect(r, 0, either(mayRefuse || needsSettle, exitDiffer, 0), either(w.bridge.mayHalt(), exitPoison, 0), either(w.db.hasNewTable(), exitError, 0))
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: true, Repaired: r.exit == 0})
	return r.exit == 0
}

// repairByFlags is repair for a release without that command. Without the audit, it cannot repair a broker that is not readable.
func repairByFlags(w *world) bool {
	if w.broker.readable() {
		reconcile(w, true)
		return !w.bridge.mayHalt() && !w.options[compacted]
	}
	return repairAudit(w)
}

func doubtsOfAudit(w *world) (doubts []model.Doubt) {
	for _, a := range audit(w) {
		doubts = append(doubts, model.Doubt{Command: "audit", Text: fmt.Sprintf("%s has unsent rows from %s to %s", a.Table, a.From, a.To)})
	}
	return doubts
}

// doubtsOfDoctor returns the findings about rows that advise a repair. Others, such as changed rows or dead letters, need none.
func doubtsOfDoctor(w *world) (doubts []model.Doubt) {
	type cure struct{ Text string }
	type finding struct {
		Check, Found string
		Cure         []cure
	}
	r := w.story.expect(w.command("doctor", "--json"), 0, exitError)
	for _, f := range decode[finding](w, r) {
		aboutRows := slices.Contains([]string{"audit", "delivery", "keep"}, f.Check)
		advisesRepair := slices.ContainsFunc(f.Cure, func(c cure) bool { return strings.Contains(c.Text, "repair") })
		if aboutRows && advisesRepair {
			doubts = append(doubts, model.Doubt{Command: "doctor", Text: f.Check + ": " + f.Found})
		}
	}
	return doubts
}

// doubtsOfFind asks for one of the events that were unsent, or else for any.
func doubtsOfFind(w *world, unsent []int, pick int) []model.Doubt {
	rows := findable(w)
	repaired := slices.DeleteFunc(slices.Clone(rows), func(n int) bool { return !slices.Contains(unsent, n) })
	if len(repaired) > 0 {
		rows = repaired
	}
	if len(rows) == 0 {
		return nil
	}
	n := rows[pick%len(rows)]
	state := findEvent(w, n)
	if !slices.Contains([]string{"unknown", "never sent", "waiting"}, state) {
		return nil
	}
	return []model.Doubt{{Command: "find", Text: fmt.Sprintf("event %d is %s", n, state)}}
}

// doubtsOfPrune deletes nothing, so that later steps have rows to work on. It reads words, because not each release names reasons in JSON.
func doubtsOfPrune(w *world) (doubts []model.Doubt) {
	r := w.command("prune --dry-run", "--keep", "1h", "--timeout", "1m")
	w.story.expect(r, 0, either(w.db.hasNewTable(), exitError, 0))
	for line := range strings.Lines(r.output) {
		if strings.Contains(line, "not known to be delivered") || strings.Contains(line, "unsent rows") {
			doubts = append(doubts, model.Doubt{Command: "prune", Text: strings.TrimSpace(line)})
		}
	}
	return doubts
}
