package replay

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

func TestRowsStartAtACheckpointThatTheServerHas(t *testing.T) {
	timelines, err := replication.ParseTimelines(2, "1\t0/500\tpromoted\n")
	if err != nil {
		t.Fatal(err)
	}
	at := func(minute int64, timeline uint32, pos event.LSN, snapshot string) checkpoint.Checkpoint {
		return checkpoint.Checkpoint{SystemID: "1", Time: time.Unix(minute*60, 0), Timeline: timeline, Pos: pos, Snapshot: snapshot}
	}
	foreign := at(2, 1, 0x200, "20:20:")
	foreign.SystemID = "2"
	for name, test := range map[string]struct {
		more []checkpoint.Checkpoint
		want string
	}{
		"a closer one":            {[]checkpoint.Checkpoint{at(2, 2, 0x600, "20:25:20")}, "20:25:20"},
		"after the start":         {[]checkpoint.Checkpoint{at(9, 2, 0x600, "20:20:")}, "10:10:"},
		"without a snapshot":      {[]checkpoint.Checkpoint{at(2, 2, 0x600, "")}, "10:10:"},
		"of another cluster":      {[]checkpoint.Checkpoint{foreign}, "10:10:"},
		"lost in a promotion":     {[]checkpoint.Checkpoint{at(2, 1, 0x600, "20:20:")}, "10:10:"},
		"lost in a restore":       {[]checkpoint.Checkpoint{at(2, 2, 0x700, "20:20:"), at(9, 2, 0x600, "15:15:")}, "10:10:"},
		"after the end of WAL":    {[]checkpoint.Checkpoint{at(2, 2, 0x901, "20:20:")}, "10:10:"},
		"of a future transaction": {[]checkpoint.Checkpoint{at(2, 2, 0x600, "101:101:")}, "10:10:"},
	} {
		got := closest(append(test.more, at(1, 1, 0x100, "10:10:")), checkpoint.ServerState{SystemID: "1", Timelines: timelines, WALEnd: 0x900}, 100,
			func(c *checkpoint.Checkpoint) bool { return c.Time.Unix() < 5*60 })
		if got == nil || got.Snapshot != test.want {
			t.Errorf("%s: got %+v, want the snapshot %s", name, got, test.want)
		}
	}
}
