package compat

import (
	"slices"
	"testing"
)

const checkpointFile = "events.checkpoint"

// fileRecording is the checkpoint that a release has left beside sink.file.
type fileRecording struct {
	SystemID   string
	Checkpoint string
}

// newWorldWithoutAStore publishes to the file "events". Its server is new, so that each run can
// choose the same numbers for its transactions.
func newWorldWithoutAStore(t *testing.T) *world {
	w := newWorldOnNewServer(t)
	w.prefix = "shop."
	w.sink = "file: events"
	return w
}

// recordFileCheckpoint lets a release publish the early transaction.
func recordFileCheckpoint(t *testing.T, old *version) fileRecording {
	w := newWorldWithoutAStore(t)
	w.ok(old, "init")
	w.skipTo(earlyTransaction)
	w.insert("a1")

	bridge := w.run(old, "streaming")
	w.awaitConfirmed(bridge)
	bridge.stop().exits(0)

	return fileRecording{SystemID: w.systemID(), Checkpoint: w.read(checkpointFile)}
}

// The slot is newer than both rows, and there is no store. So only the recorded position shows the
// gap, and only the recorded snapshot says that the early row was published.
func TestRecordedCheckpointOfAFileShowsAGap(t *testing.T) {
	eachOf(t, since(eleventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "file-checkpoint", func() fileRecording {
			return recordFileCheckpoint(t, old)
		})

		w := newWorldWithoutAStore(t)
		w.ok(today, "init")
		w.catchUp(today).exits(0)
		w.freeSlot()
		adopted := replaced(t, r, r.SystemID, w.systemID()).Checkpoint
		w.write(checkpointFile, withFieldsOf(t, adopted, w.read(checkpointFile), "membership"))

		w.skipTo(earlyTransaction)
		w.insert("a1")
		w.skipTo(lateTransaction)
		w.insert("b1")
		w.exec("select pg_switch_wal()") // past the recorded position
		w.exec("select pg_replication_slot_advance('walferry', pg_current_wal_lsn())")

		recordedPosition := texts(r.Checkpoint, ".pos")[0]
		contains(t, w.catchUp(today).exits(67).Output(), "is ahead of the checkpoint", recordedPosition)

		w.ok(today, "repair", "--yes")
		w.insert("c1")
		w.catchUp(today).exits(0)
		got, want := texts(w.read("events"), ".headers.id"), []string{"b1", "c1"}
		if !slices.Equal(got, want) {
			t.Errorf("got the events %s, want %s", got, want)
		}
	})
}
