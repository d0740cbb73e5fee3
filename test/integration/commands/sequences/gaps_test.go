package sequences

import (
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// gaps is what the steps have kept from the bridge or taken from the broker, and no remedy has brought back yet.
type gaps struct {
	slotLost  bool
	open      bool  // recover has work to do
	disturbed bool  // the bridge has a reason to report a gap
	unnoticed []int // hidden events that the next start of a bridge must notice
	unsent    []int // hidden events that only reconcile can find
}

// close notes that the gap is recovered or accepted.
func (g *gaps) close() { g.slotLost, g.open, g.disturbed = false, false, false }

func loseSlot(w *world) {
	w.bridge.stop()
	w.db.wal().lose()
	w.gaps.slotLost, w.gaps.open, w.gaps.disturbed = true, true, true
}

// unpublish writes rows while their table is not in the publication. A running bridge may take seconds to notice.
func unpublish(w *world, t *table, rows []row) {
	w.db.transaction(func() {
		w.db.wal().exclude(t.name)
		hidden := either(t.known, &w.gaps.unnoticed, &w.gaps.unsent)
		*hidden = append(*hidden, w.db.insert(t, rows, true)...)
		w.db.wal().include(t.name)
	})
	w.gaps.open, w.gaps.disturbed = w.gaps.open || t.known, true
}

func recoverGap(w *world) {
	if !w.gaps.open {
		return
	}
	w.bridge.stop()
	if !w.bridge.crashed { // else recover has to end the open transactions
		w.bridge.settle()
	}
	r := w.command("recover")
	needsResume := w.db.paused && strings.Contains(r.output, "the bridge is paused") // the events of the slot must come first
	w.story.expect(r, 0, either(w.bridge.mayHalt(), exitPoison, 0), either(needsResume, exitError, 0))
	if r.exit == 0 {
		w.gaps.close()
	}
	w.observer.observe(model.Observation{Output: r.output})
}

// backfill replaces a lost slot with the command for a move.
func backfill(w *world) {
	if !w.bridge.crashed { // else the command has to end the open transactions
		w.bridge.settle()
	}
	r := w.story.expect(w.command("init --backfill", "--accept-gap"), 0, either(w.bridge.mayHalt(), exitPoison, 0))
	if r.exit == 0 {
		w.gaps.close()
	}
	w.observer.observe(model.Observation{Output: r.output})
}

func runRecover(w *world) {
	if !w.gaps.slotLost || w.bridge.mayHalt() {
		recoverGap(w)
		return
	}
	resume(w)
	w.db.deleteDiscarded()
	w.bridge.start("--recover")
	w.gaps.close()
	w.bridge.settle()
	w.bridge.stop() // it would also recover later gaps, at a time of its own
}

// acceptGap continues without the events of a gap. Then it recovers them, or leaves them to a repair.
func acceptGap(w *world, recoverLater bool) {
	if !w.gaps.open || w.bridge.mayHalt() {
		return
	}
	w.bridge.stop()
	resume(w)
	w.bridge.rest()
	missed := slices.DeleteFunc(w.model.Hide(), func(n int) bool { return slices.Contains(w.gaps.unsent, n) })
	w.gaps.unnoticed = nil
	if w.gaps.slotLost {
		w.story.expect(w.command("init --accept-gap", "--no-backfill"), 0)
	}
	w.bridge.start(either(w.gaps.slotLost, nil, []string{"--accept-gap"})...)
	w.gaps.close()
	w.bridge.settle()
	w.bridge.stop()
	name := regexp.MustCompile(`gap-[\d-]+`).FindString(w.story.expect(w.cli.quietly("checkpoint list"), 0).stdout)
	if recoverLater {
		w.observer.observe(model.Observation{Output: w.story.expect(w.command("recover --from", name), 0).output})
		w.model.Reveal(missed)
	} else {
		w.gaps.unsent = append(w.gaps.unsent, missed...)
	}
	w.story.expect(w.cli.quietly("checkpoint forget", name), 0)
}
