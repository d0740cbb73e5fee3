package catchup

import (
	"testing"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/replication"
)

func TestALegNeedsRoom(t *testing.T) {
	for _, test := range []struct {
		limit, kept int64 // MiB
		want        bool
	}{{-1, 100_000, false}, {160, 1, true}, {700, 188, false}, {700, 189, true}, {10_000, 4999, false}, {10_000, 5000, true}} {
		slot := &replication.Slot{KeepLimit: test.limit * mib, RestartLSN: 1, ServerLSN: event.LSN(1 + test.kept*mib)}
		if got := cramped(slot); got != test.want {
			t.Errorf("%d of %d MiB kept: got cramped %t, want %t", test.kept, test.limit, got, test.want)
		}
	}
}
