//go:build faults

package faults

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/world"
)

// dialTimes are the times at which a bridge began to connect to Postgres. They show how long it paused between two
// sessions, without the work of either session, which depends on the machine.
type dialTimes struct {
	mu    sync.Mutex
	times []time.Time
}

// recordDials records the dials of the bridges that the world starts in this process from now on.
func recordDials(w *world.World) *dialTimes {
	d := &dialTimes{}
	w.DialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
		d.mu.Lock()
		d.times = append(d.times, time.Now())
		d.mu.Unlock()
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	}
	return d
}

// pauseAfter returns the time from the end of a session to the next dial.
func (d *dialTimes) pauseAfter(t *testing.T, ended time.Time) time.Duration {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	next := slices.IndexFunc(d.times, ended.Before)
	if next < 0 {
		t.Fatalf("no dial after the session that ended at %s", ended)
	}
	return d.times[next].Sub(ended)
}
