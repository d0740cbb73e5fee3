package outage

import (
	"testing"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A cancelled statement ends the session, not the bridge.
func TestCancelledSession(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	w.Exec("SELECT pg_cancel_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", w.Prefix)
	want := w.Order("k", "1")
	w.AwaitCaughtUp()
	if s := r.Bridge.Status(); s.Sessions != 2 {
		t.Errorf("%d sessions, want 2", s.Sessions)
	}
	r.Drain()
	w.MustPublish("order", want)
}
