package delivery

import (
	"testing"

	"github.com/walferry/walferry/internal/table"
)

func TestAGapIsDoubtedInLaterEpochs(t *testing.T) {
	const name = "public.outbox"
	const gap = 3*xidsPerEpoch + 100
	for what, c := range map[string]struct {
		xid, checked uint64
		want         State
	}{
		"an epoch before the gap":   {xid: gap - xidsPerEpoch, want: Delivered},
		"after the gap":             {xid: gap + 1, want: Delivered},
		"an epoch later":            {xid: gap + xidsPerEpoch, want: Unknown},
		"two epochs later":          {xid: gap + 2*xidsPerEpoch, want: Unknown},
		"another xmin":              {xid: gap + xidsPerEpoch + 1, want: Delivered},
		"checked before it wrapped": {xid: gap + xidsPerEpoch, checked: gap + 1, want: Unknown},
		"checked after it wrapped":  {xid: gap + xidsPerEpoch, checked: gap + xidsPerEpoch + 1, want: Delivered},
	} {
		tables := map[string]*tableStreak{name: {XIDs: ranges{0, gap, gap + 1}, Checked: c.checked}}
		b := &Evidence{
			streak: &Streak{streakRecord: streakRecord{Reached: forever, Tables: tables}},
			doubts: map[string]*doubts{name: {parts: map[uint32]part{1: {}}}},
		}
		streamed := b.byXID(name, 1, c.xid)
		polled := b.ByClass(name, table.ClassDelivered, c.xid)
		if streamed != c.want || polled != c.want {
			t.Errorf("%s: got %s with a slot and %s with polling, want %s", what, streamed, polled, c.want)
		}
	}
}
