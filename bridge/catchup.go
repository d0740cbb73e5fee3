package bridge

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/replication"
)

// supply is where a session gets its messages: a *replication.Stream, or a *catchup.Supplier.
type supply interface {
	Receive() (*replication.Message, error)
	More() bool
	MaxReadDelay() time.Duration
}

// openSupply chooses the supply of the session, until end is called.
func (s *session) openSupply(ctx, stop context.Context) (end func()) {
	if s.supply = s.stream; s.catchUp == nil {
		return func() {}
	}
	supplier := s.catchUp.Supply(ctx, stop, catchup.Source{Stream: s.stream, Slot: s.db.Slot, Abridge: s.decoder.Abridge}, s.inflight)
	s.supply, s.resumed = supplier, supplier.Published // a checkpoint, if there is one, replaces that
	return supplier.Close
}

// followCatchUp is called after each poll of the slot. If the walsender was terminated during a leg, it holds the slot until somebody reads
// its error, and takes no confirmation meanwhile. Then the session has to end.
func (s *session) followCatchUp(slot *replication.Slot) {
	if s.catchUp == nil {
		return
	}
	s.catchUp.SeeSlot(slot)
	if slot.ConfirmedFlush < s.told && s.catchUp.Status(true).Readers > 0 {
		s.log.Warn().Str("pid", slot.ActivePID).Msg("the walsender takes no confirmations: the catch-up continues with a new one")
		s.renew()
	}
	s.told = event.LSN(s.confirmed.Load())
}

var (
	readersGauge     = gauge("catch_up_readers", "How many readers may decode the backlog at once; 0 while the stream is read.")
	catchUpTimeGauge = gauge("catch_up_left_seconds", "Expected time until the backlog is read. No value unless readers make it shrink.")
)

// collectCatchUp reports the gauges of a database with catch_up: auto.
func collectCatchUp(s *catchup.Status, set func(gauge *prometheus.Desc, value float64, label ...string)) {
	if s == nil {
		return
	}
	if set(readersGauge, float64(s.Readers)); s.Seconds > 0 {
		set(catchUpTimeGauge, s.Seconds)
	}
}
