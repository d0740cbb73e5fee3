package compat

import "testing"

// recordPass lets a release compare two old rows. It leaves no alarm, after which each audit would read the whole table.
func recordPass(t *testing.T, old *version) stateRecording {
	w := newAuditedWorld(t, "status")
	w.ok(old, "init")
	bridge := w.run(old, "streaming")
	w.publishInYear(old, bridge, "a1", 2020, 1)
	w.publishInYear(old, bridge, "b1", 2021, 2)
	bridge.stop().exits(0)
	return w.recordState("outbox", "walferry_poll.pollers")
}

// A prune that reaches neither row stores the pass that it has loaded. So only the recorded value can say that the rows
// were compared, and when.
func TestRecordedPassIsContinued(t *testing.T) {
	eachOf(t, since(eighth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "pass", func() stateRecording { return recordPass(t, old) })
		w := newAuditedWorld(t, "status")
		w.restoreTotals(w.adoptState(r))
		const key = "/pass/1"
		w.store(key, r.State[key]+" ") // the space remains unless the value is written again
		w.ok(today, "prune", "--keep", "10000d")
		stored := w.state()[key]
		lacks(t, stored, " ")
		hasValues(t, stored, "", r.State[key])
	})
}
