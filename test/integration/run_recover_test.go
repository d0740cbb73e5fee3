package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/ops/recovery"
)

// Something drops slots that nobody reads, as Patroni does, twice a second: also the one that was just made.
func TestRunRecoversASlotThatIsDroppedAgainAndAgain(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	want := w.order("k", "1")
	w.drainAll()
	dropper := w.another()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		tick := time.NewTicker(500 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			// It fails if somebody takes the slot in between.
			_, _ = dropper.Exec(t.Context(), "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND NOT active", w.prefix)
			<-tick.C
		}
	}()
	await(t, "the slot to be dropped", func() error {
		if n := w.query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.prefix); n != "0" {
			return errors.New("it is there")
		}
		return nil
	})
	want = concat(want, w.order("k", "2"))
	o := recovery.Options{Options: w.wiring(), Say: func(line string) { t.Log(line) }}
	done := make(chan error)
	b := bridge.New(bridge.Options{Options: o.Options})
	go func() { done <- recovery.RunBridge(ctx, b, o) }()
	arrive := func() {
		await(t, "the events", func() error {
			if n := len(w.records()); n < len(want) {
				return fmt.Errorf("%d of %d are there", n, len(want))
			}
			return nil
		})
	}
	arrive()
	await(t, "the bridge to hold the slot", func() error {
		if s := b.Status(); s.State != bridge.Streaming {
			return errors.New(string(s.State))
		}
		return nil
	})
	want = concat(want, w.order("k", "3"))
	arrive()
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	<-dropped
	w.mustPublish("order", want)
}

// The slot goes between the look at it and START_REPLICATION. That is a gap like any other, which run --recover recovers.
func TestTheSlotIsDroppedWhileASessionStarts(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	var dials atomic.Int32
	w.dialPostgres = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dials.Add(1) == 2 {
			w.dropOwnSlot()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	w.mustStop(bridge.Gap, "does not exist any more")
}
