package compat

import (
	"slices"
	"testing"
)

const leftOutKey = "/left-out/1"

// leaveOut lets v begin after the rows a1 and b1.
func leaveOut(t *testing.T, v *version) stateRecording {
	w := newWorld(t)
	w.insert("a1", "b1")
	w.ok(v, "init", "--no-backfill")
	return w.recordState()
}

func TestRecordedLeftOutRowsAreNotRepaired(t *testing.T) {
	eachOf(t, since(fifth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "left-out", func() stateRecording { return leaveOut(t, old) })
		w := newWorld(t)
		w.insert("a1", "b1", "c1")
		w.exec("update outbox set payload = '{}' where id = 'b1'") // so that only its id identifies it
		w.ok(today, "init", "--accept-gap")                        // so that it neither asks about the rows nor leaves them out
		w.storeAll(r.values(t, leftOutKey))

		w.run(today, "streaming")
		w.finds(map[string]string{"a1": "left out", "b1": "left out"})
		w.ok(today, "repair", "--yes")
		w.delivered("c1")
		w.finds(map[string]string{"a1": "left out", "b1": "left out"})

		// The hash of its id alone would also identify a1.
		own := leaveOut(t, today).State[leftOutKey]
		for _, hashes := range []string{".tables[].names", ".tables[].ids"} {
			got := texts(own, hashes)
			want := texts(r.State[leftOutKey], hashes)
			if len(want) == 0 || !slices.Equal(got, want) {
				t.Errorf("%s of the same rows: got %q, want %q", hashes, got, want)
			}
		}
	})
}
