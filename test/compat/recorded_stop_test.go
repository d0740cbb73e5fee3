package compat

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// recordStop lets a release end because it cannot open its file.
func recordStop(t *testing.T, old *version) stateRecording {
	w := newFileWorld(t)
	w.ok(old, "init")
	check(t, os.Symlink("missing/events", filepath.Join(w.dir, "events")))
	w.start(old, "run").exits(1)
	return w.recordStateInPostgres()
}

// progressHash returns what ties the reason for a stop to a checkpoint.
func progressHash(r stateRecording) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(r.State[""])))
}

func TestRecordedReasonForAStopIsShown(t *testing.T) {
	eachOf(t, since(sixth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "stop", func() stateRecording { return recordStop(t, old) })
		stop := parseJSON[struct {
			Time         time.Time
			Reason, Hint string
		}](t, r.State["/stop/1"])
		w := newFileWorld(t)
		w.ok(today, "init")
		r = replaced(t, r, progressHash(r), progressHash(w.recordStateInPostgres()))
		w.storeInPostgres(r.values(t, "/stop/1"))
		status := w.says(today, "status")
		contains(t, status, stop.Time.Format(time.RFC3339), stop.Reason, stop.Hint)
		lacks(t, status, "another configuration")
	})
}
