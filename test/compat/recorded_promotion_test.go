package compat

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// recordLostWAL lets a release publish an event, and then repair the
// deployment on a promoted standby server that never got that event.
func recordLostWAL(t *testing.T, old *version) stateRecording {
	primary := must(startPostgres(t.Context()))(t)
	t.Cleanup(func() { primary.Close() })
	w := worldIn(t, primary.DSN("postgres"))
	w.ok(old, "init")
	standby := must(primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"}))(t)
	t.Cleanup(func() { standby.Close() })
	check(t, standby.Stop("fast"))

	w.insert("a1")
	w.catchUp(old).exits(0)
	recording := stateRecording{SystemID: w.systemID(), Prefix: w.prefix}

	check(t, primary.Stop("immediate"))
	check(t, standby.Start(t.Context()))
	check(t, standby.Promote(t.Context()))
	w.dsn = standby.DSN("postgres")
	w.ok(old, "repair", "--yes")
	recording.State = w.state()
	return recording
}

// A range is reported for a day, so the test changes when it was found.
func TestRecordedLostWALIsReported(t *testing.T) {
	eachOf(t, since(ninth), func(t *testing.T, old *version) {
		const key = "/lost-wal/1"
		r := recordingOf(t, old, "lost-wal", func() stateRecording { return recordLostWAL(t, old) })
		lost := parseJSON[[]struct{ From, To, Found string }](t, r.values(t, key)[key])[0]
		w := newWorld(t)
		w.ok(today, "init")
		storeAsFound := func(ago time.Duration) string {
			found := time.Now().Add(-ago).UTC().Format(time.RFC3339)
			value := replaced(t, r, lost.Found, found).State[key]
			w.store(key, value)
			return value
		}

		value := storeAsFound(time.Hour)
		contains(t, w.says(today, "status"), "discarded the WAL from "+lost.From+" to "+lost.To, r.SystemID+"/1/"+lost.From)
		status := w.start(today, "status", "--json")
		status.Wait()
		hasValues(t, status.Stdout(), "[].lost_wal", value)

		storeAsFound(25 * time.Hour)
		lacks(t, w.says(today, "status"), "discarded the WAL")
	})
}
