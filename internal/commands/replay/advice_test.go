package replay

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// Both checkpoints are before the window, but the LSN of the second means other transactions on this server.
func TestADiscardedTimelineGetsNoNearestRange(t *testing.T) {
	timelines, err := replication.ParseTimelines(2, "1\t0/200\tpromoted\n")
	if err != nil {
		t.Fatal(err)
	}
	server := checkpoint.ServerState{SystemID: "7", Timelines: timelines, WALEnd: 0x900}
	o := Options{Request: Request{FromName: "start"}, Command: func(c Correction) string { return "from " + c.From.String() }}
	for lsn, want := range map[event.LSN]bool{0x100: true, 0x300: false} {
		saved, err := json.Marshal(checkpoint.Checkpoint{Version: 1, SystemID: "7", Timeline: 1, Pos: lsn})
		if err != nil {
			t.Fatal(err)
		}
		p := &positions{key: "k", values: map[string][]byte{checkpoint.SavedKey("k", "start"): saved}}
		_, err = o.resolve(&Window{From: 0x400, To: 0x800}, p, server)
		refusal, refused := errors.AsType[*hint.Error](err)
		if !refused || strings.Contains(refusal.Hint, "from 0/400") != want {
			t.Errorf("%s: got %#v, want a refusal, with the nearest range: %t", lsn, err, want)
		}
	}
}
