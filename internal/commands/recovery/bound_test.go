package recovery

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

var noon = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

// entry is of the n-th ten minutes after noon.
func entry(n int, timeline uint32, pos event.LSN, snapshot string) checkpoint.Entry {
	return checkpoint.Entry{Pos: pos, Time: noon.Add(time.Duration(n) * 10 * time.Minute), Timeline: timeline, SystemID: "7000", Snapshot: snapshot}
}

// A server is on timeline 3, which left 1 at 0/1000 and 2 at 0/2000.
func TestBound(t *testing.T) {
	timelines, err := replication.ParseTimelines(3, "1\t0/1000\tx\n2\t0/2000\tx\n")
	if err != nil {
		t.Fatal(err)
	}
	rows := replication.Membership{"publication": "1/10", "public.outbox": "2/20"}
	f := checkpoint.ServerState{SystemID: "7000", Timelines: timelines, Membership: rows}
	history := []checkpoint.Entry{
		entry(0, 1, 0x900, "100:110:"), entry(1, 1, 0xa00, "200:210:"), entry(2, 1, 0xb00, "200:210:"), entry(3, 2, 0x1100, "300:310:"),
		entry(4, 2, 0x1f00, "400:410:"), entry(5, 2, 0x2800, "500:510:"), entry(6, 3, 0x2900, "480:490:"),
	}
	foreign := slices.Clone(history)
	for i := range foreign {
		foreign[i].SystemID = "6000"
	}
	at := func(n int) time.Time { return noon.Add(time.Duration(n)*10*time.Minute - commands.ClockSkew) }
	for _, test := range []struct {
		name     string
		timeline uint32
		pos      event.LSN
		snapshot string
		rows     replication.Membership
		entries  []checkpoint.Entry
		since    uint64
		from     time.Time
		why      string
	}{
		{"the checkpoint's snapshot", 3, 0x3000, "495:520:495,497", rows, history, 495, at(3), "the checkpoint at 0/3000"},
		{"of which one has to be left out", 3, 0x3000, "489:520:", rows, history, 489, at(1 + 1), "the checkpoint at 0/3000"},
		{"older than what the index has two of", 3, 0x3000, "300:520:", rows, history, 300, time.Time{}, "the checkpoint at 0/3000"},
		{"none", 3, 0x3000, "", rows, history, 0, time.Time{}, "every row"},
		{"no snapshot at all", 3, 0x3000, "x", rows, history, 0, time.Time{}, "every row"},
		{"where the timeline was left", 2, 0x2000, "450:460:", rows, history, 450, at(2), "the checkpoint at 0/2000"},
		// 500 may be another transaction's on the new primary.
		{"after it", 2, 0x2900, "500:510:", rows, history, 400, at(0), "does not have the checkpoint's WAL after 0/2000"},
		{"after it, without an index", 2, 0x2900, "500:510:", rows, nil, 0, time.Time{}, "every row"},
		{"after it, with the index of another cluster", 2, 0x2900, "500:510:", rows, foreign, 0, time.Time{}, "every row"},
		{"rows may have been left out", 3, 0x3000, "495:520:", replication.Membership{"publication": "9/9", "public.outbox": "2/20"}, history, 0, time.Time{}, "the publication was recreated"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := &checkpoint.Checkpoint{SystemID: "7000", Timeline: test.timeline, Pos: test.pos, Snapshot: test.snapshot, Membership: test.rows}
			_, shared, ok := timelines.Bounds(test.timeline)
			if !ok {
				t.Fatal("no such timeline")
			}
			b := newBound(c, shared, f, test.entries)
			if b.since != test.since || !b.from.Equal(test.from) || !strings.Contains(b.why, test.why) {
				t.Errorf("got %d, %s, %q, want %d, %s, %q", b.since, b.from, b.why, test.since, test.from, test.why)
			}
		})
	}
}
