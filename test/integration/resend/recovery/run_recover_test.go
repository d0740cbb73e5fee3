package recovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

// Something drops slots that nobody reads, as Patroni does, twice a second: also the one that was just made.
func TestRunRecoversASlotThatIsDroppedAgainAndAgain(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	want := w.Order("k", "1")
	w.DrainAll()
	dropper := w.Postgres().Another()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		tick := time.NewTicker(500 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			// It fails if somebody takes the slot in between.
			_, _ = dropper.Exec(t.Context(), "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND NOT active", w.Prefix)
			<-tick.C
		}
	}()
	world.Await(t, "the slot to be dropped", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); n != "0" {
			return errors.New("it is there")
		}
		return nil
	})
	want = world.Concat(want, w.Order("k", "2"))
	o := recovery.Options{DB: w.Open(), Say: func(line string) { t.Log(line) }}
	done := make(chan error)
	b := bridge.New(wiring.ProcessOf(o.DB), bridge.Options{Settings: o.DB.Settings})
	go func() { done <- recovery.RunBridge(ctx, b, o) }()
	arrive := func() {
		world.Await(t, "the events", func() error {
			if n := len(w.Records()); n < len(want) {
				return fmt.Errorf("%d of %d are there", n, len(want))
			}
			return nil
		})
	}
	arrive()
	world.Await(t, "the bridge to hold the slot", func() error {
		if s := b.Status(); s.State != monitor.Streaming {
			return errors.New(string(s.State))
		}
		return nil
	})
	want = world.Concat(want, w.Order("k", "3"))
	arrive()
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	<-dropped
	w.MustPublish("order", want)
}

// The slot goes between the look at it and START_REPLICATION. That is a gap like any other, which run --recover recovers.
func TestTheSlotIsDroppedWhileASessionStarts(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	var dials atomic.Int32
	w.DialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dials.Add(1) == 2 {
			w.Postgres().DropOwnSlot()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	w.MustStop(bridge.Gap, "does not exist any more")
}
