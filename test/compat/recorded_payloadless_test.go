package compat

import (
	"strings"
	"testing"
)

// payloadlessRecording is what a release has left of an event that no dead letter can hold.
type payloadlessRecording struct {
	SystemID string
	Position string
	Decision string
	Letter   recorded
	Listed   string // by `walferry dlq list`
}

// haltAtOversizedRow lets v halt before the event a1, which is above max_buffered, and returns its position.
func (w *world) haltAtOversizedRow(v *version) string {
	w.Helper()
	w.ok(v, "init")
	w.exec("insert into outbox values ('a1', 'order', 'a', 'Placed', to_jsonb(repeat('x', 9000000)))")
	return w.halt(v)
}

func recordPayloadless(t *testing.T, old *version) payloadlessRecording {
	w := newWorldOnNewServer(t) // so that the position is in the first segment of the WAL
	at := w.haltAtOversizedRow(old)
	w.ok(old, "dlq", "add", at)
	decision := w.state()["/dead/"+at]
	w.catchUp(old).exits(0)
	return payloadlessRecording{
		SystemID: w.systemID(),
		Position: at,
		Decision: decision,
		Letter:   newRecorded(w.records("dead")[0]),
		Listed:   w.ok(old, "dlq", "list", "--json"),
	}
}

func TestRecordedDeadLetterWithoutAPayload(t *testing.T) {
	eachOf(t, since(fifth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "without-payload", func() payloadlessRecording { return recordPayloadless(t, old) })

		t.Run("the decision ends a halt", func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			at := w.haltAtOversizedRow(today)
			w.store("/dead/"+at, strings.ReplaceAll(r.Decision, r.Position, at))
			w.catchUp(today).exits(0)
			w.deadLetters(today, "a1")
		})

		t.Run("a retry publishes the row", func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			r := replaced(t, r, r.SystemID, w.systemID())
			w.exec("select pg_switch_wal()") // past the position of the letter
			w.insert("a1", "b1")
			w.ok(today, "init", "--accept-gap") // so that only a retry can publish a row
			w.catchUp(today).exits(0)
			w.createTopic("dead", "delete")
			w.produce("dead", r.Letter.record())
			hasValues(t, w.ok(today, "dlq", "list", "--json"), "", withoutFields(t, r.Listed, "time"))
			w.ok(today, "dlq", "retry")
			w.delivered("a1")
			w.deadLetters(today)
		})
	})
}
