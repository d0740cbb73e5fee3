package compat

import (
	"testing"
	"time"
)

func TestUnreadableValuesAreReportedAndKept(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{"damaged": `{"position": "7`, "later version": `{"version": 99, "at": [1]}`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.ok(today, "init")
			notes := []string{"/poison", "/dead/" + w.text("select system_identifier::text from pg_control_system()") + "/1/0/1/0", "/dead/unknown"}
			keys := append([]string{
				"/t/" + time.Now().UTC().Add(-time.Hour).Format("2006-01-02T15:04Z"), "/t/2020-01-01T00:00Z", "/t/unknown", "/replay/r1", "/saved/s1",
			}, notes...)
			for _, key := range keys {
				w.store(key, value)
			}
			w.insert("a1")
			contains(t, w.catchUp(today).exits(0).Output(), keys...)
			w.delivered("a1")
			contains(t, w.start(today, "doctor").exits(1).Output(), keys...)
			show := w.start(today, "dlq", "show")
			show.Wait()
			contains(t, show.Output(), notes...)
			state := w.state()
			for _, key := range keys {
				if state[key] != value {
					t.Errorf("%s: got %q, want it unchanged", key, state[key])
				}
			}
		})
	}
}

func TestUnreadableCheckpointStopsTheBridge(t *testing.T) {
	t.Parallel()
	const value = `{"version": 99}`
	w := newWorld(t)
	w.ok(today, "init")
	w.store("", value)
	w.insert("a1")
	contains(t, w.catchUp(today, "--adopt-slot").exits(1).Output(), "99")
	w.delivered()
	if got := w.state()[""]; got != value {
		t.Errorf("got the checkpoint %q, want it unchanged", got)
	}
}
