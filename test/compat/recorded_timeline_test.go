package compat

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// poll makes w a polled database whose rows hold the progress. Unlike a snapshot, such progress
// is valid in any cluster.
func (w *world) poll() {
	w.exec("alter table outbox add status text not null default 'pending', add unique (n)")
	w.source = pollingYAML
	w.outbox = "progress: {by: status}"
}

// pollEvent lets v run until it has published a new row.
func (w *world) pollEvent(v *version, id string) {
	w.Helper()
	bridge := w.run(v, "streaming")
	w.insert(id)
	bridge.await("the mark of "+id, func() bool {
		return w.text("select status from outbox where id = $1", id) == "sent"
	})
	bridge.stop().exits(0)
}

// recordTimeline lets a release poll a promoted server, which is on timeline 2.
func recordTimeline(t *testing.T, old *version) stateRecording {
	pg := must(startPostgres(t.Context()))(t)
	t.Cleanup(func() { pg.Close() })
	standby := must(pg.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"}))(t)
	t.Cleanup(func() { standby.Close() })
	check(t, pg.Stop("fast"))
	check(t, standby.Promote(t.Context()))

	w := worldIn(t, standby.DSN("postgres"))
	w.poll()
	w.ok(old, "init")
	w.pollEvent(old, "a1")
	return w.recordState("walferry_poll.pollers")
}

// The server is on timeline 1 and has the recorded progress. So only the recorded timeline can say
// that it is an old primary, and only the recorded system identifier that this timeline is about
// another cluster.
func TestRecordedTimelineOfAPollerIsCompared(t *testing.T) {
	eachOf(t, since(tenth), func(t *testing.T, old *version) {
		const key = "/poll/1"
		r := recordingOf(t, old, "timeline", func() stateRecording { return recordTimeline(t, old) })
		hasValues(t, r.State[key], "", `{"timeline": 2, "system_id": "`+r.SystemID+`"}`)
		restore := func(t *testing.T) (*world, stateRecording) {
			w := newWorldOnNewServer(t) // the progress has the OID of the table
			w.poll()
			w.ok(today, "init")
			adopted := w.adoptState(r)
			w.restoreTables(adopted.Tables)
			return w, adopted
		}

		t.Run("same cluster", func(t *testing.T) {
			t.Parallel()
			w, adopted := restore(t)
			w.store(key, adopted.State[key])
			w.admin = servers.HeldAddr(t)
			bridge := w.start(today, "run")
			bridge.await("a refusal or a start", func() bool {
				_, status := w.get("/status")
				if strings.Contains(status, `"streaming"`) {
					t.Fatal("got a poller that runs on an old primary, want the exit code 67")
				}
				return bridge.Ended()
			})
			contains(t, bridge.exits(67).Output(), "stored on timeline 2, the server is on timeline 1")
		})

		t.Run("another cluster", func(t *testing.T) {
			t.Parallel()
			w, _ := restore(t)
			w.store(key, r.State[key])
			w.pollEvent(today, "a2")
			w.delivered("a2")
			hasValues(t, w.state()[key], "", `{"timeline": 1, "system_id": "`+w.systemID()+`"}`)
		})
	})
}
