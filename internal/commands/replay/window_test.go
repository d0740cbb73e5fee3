package replay

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

func TestWindow(t *testing.T) {
	timelines, err := replication.ParseTimelines(1, "")
	if err != nil {
		t.Fatal(err)
	}
	server := checkpoint.ServerState{Slot: "s_retain", SystemID: "7", Timelines: timelines, WALEnd: 1000}
	window := func(entry, last time.Time) *Window {
		t.Helper()
		p := &positions{
			key: "k", values: map[string][]byte{},
			current: &checkpoint.Checkpoint{SystemID: "7", Timeline: 1, Pos: 900, Time: last},
		}
		put := func(key string, v any) {
			value, err := json.Marshal(v)
			if err != nil {
				t.Fatal(err)
			}
			p.values["k"+key] = value
		}
		put("/t/"+entry.Format("2006-01-02T15:04Z"), checkpoint.Entry{SystemID: "7", Timeline: 1, Pos: 500, Time: entry})
		for id, reached := range map[string]event.LSN{"passed": 399, "kept": 400} {
			put("/replay/"+id, state.Replay{ID: id, SystemID: "7", Timeline: 1, Reached: reached, Range: Range{From: 300, To: 800}})
		}
		w, err := p.window(400, server)
		if err != nil {
			t.Fatal(err)
		}
		return w
	}
	entry := time.Now().UTC().Truncate(time.Second)
	w := window(entry, entry)
	if text := w.String(); !w.FromTime.IsZero() || !w.ToTime.IsZero() || !strings.Contains(text, "once that time has come") {
		t.Errorf("before a time can be requested, the window is %q", text)
	}

	// The database became idle less than a minute after the entry was written.
	entry = entry.Add(-time.Hour)
	if w = window(entry, entry.Add(23*time.Second)); !w.FromTime.Equal(entry.Add(skew)) || w.ToTime.Before(w.FromTime) {
		t.Errorf("a quiet server has the times from %s to %s", w.FromTime, w.ToTime)
	}
	if w = window(entry, entry.Add(2*time.Minute)); !w.FromTime.Equal(entry.Add(skew)) || !w.ToTime.Equal(entry.Add(2*time.Minute)) {
		t.Errorf("it has the times from %s to %s", w.FromTime, w.ToTime)
	}
	if len(w.Interrupted) != 1 || w.Interrupted[0].ID != "kept" {
		t.Errorf("it offers %d replays, want only the one that the window has not passed", len(w.Interrupted))
	}
}

func TestATimeBeforeARestoreDoesNotStartInDiscardedWAL(t *testing.T) {
	timelines, err := replication.ParseTimelines(1, "")
	if err != nil {
		t.Fatal(err)
	}
	first := time.Date(2026, 12, 17, 16, 0, 0, 0, time.UTC)
	p := &positions{key: "k", values: map[string][]byte{}}
	for i, lsn := range []event.LSN{400, 700, 500, 900} {
		p.current = &checkpoint.Checkpoint{SystemID: "7", Timeline: 1, Pos: lsn, Time: first.Add(time.Duration(i) * time.Hour)}
		if p.values["k/t/"+p.current.Time.Format("2006-01-02T15:04Z")], err = json.Marshal(p.current); err != nil {
			t.Fatal(err)
		}
	}
	w, err := p.window(400, checkpoint.ServerState{SystemID: "7", Timelines: timelines, WALEnd: 1000})
	if err != nil {
		t.Fatal(err)
	}
	if got := w.entryAt(first.Add(time.Hour)).Pos; got != 400 {
		t.Errorf("the replay starts at %d, want 400", got)
	}
}
