package compat

import (
	"strings"
	"testing"
)

// recordRepair lets a release publish a row at an LSN that a new server has not reached.
func recordRepair(t *testing.T, old *version) stateRecording {
	w := newWorldOnNewServer(t)
	for _, id := range []string{"a1", "a2", "a3"} {
		w.insert(id)
		w.exec("select pg_switch_wal()")
	}
	w.ok(old, "init", "--backfill")
	return w.recordState()
}

// Nothing is repaired here, so only the recorded value can cause the warning.
func TestRecordedRepairWarnsAReplay(t *testing.T) {
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "repaired", func() stateRecording { return recordRepair(t, old) })
		w := newWorldOnNewServer(t)
		w.database = "retain: {max_bytes: 1GiB}"
		w.ok(today, "init")
		w.ok(today, "checkpoint", "save", "s")
		w.insert("b1")
		w.catchUp(today).exits(0)
		w.storeAll(w.adoptState(r).values(t, "/repaired/1"))
		warning := "a repair or a backfill has published, most recently at " + texts(r.State["/repaired/1"], ".lsn")[0]
		contains(t, w.says(today, "replay", "--from", "s", "--to", "stdout"), warning)
	})
}

func TestRecordedRateLimitsAResumedReplay(t *testing.T) {
	eachOf(t, since(seventh), func(t *testing.T, old *version) {
		recorded := recordingOf(t, old, "rate", func() string {
			w := newWorld(t)
			id, _ := w.interruptReplay(old)
			return w.state()["/replay/"+id]
		})
		w := newWorld(t)
		id, _ := w.interruptReplay(today)
		key := "/replay/" + id
		ofThisServer := []string{"id", "range", "target", "system_id", "reached", "open_commit_lsn", "open_index"}
		w.store(key, withFieldsOf(t, recorded, w.state()[key], ofThisServer...))
		p := w.start(today, "replay", "--resume", id)
		p.await("the recorded rate", func() bool { return strings.Contains(p.Output(), "with --rate 2") })
	})
}
