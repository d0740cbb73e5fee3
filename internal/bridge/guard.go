package bridge

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Guard watches the slot for Status and the metrics until ctx ends, and returns nil. It also keeps the slots from idling out, and the retention slot
// within its size. Run does that itself: call it after Run has failed.
func (b *Bridge) Guard(ctx context.Context) error {
	defer wait.Background(ctx, func(error) {}, b.source.Maintain, b.followStore, b.followHosts)()
	return b.monitor.Watcher.Run(ctx)
}

// own tells the guard what only this instance knows.
func (b *Bridge) own() flow.Own {
	r := b.monitor.Record()
	_, triesAgain := b.monitor.KeptHalt()
	known := flow.Own{Halted: r.State.Halted() || triesAgain, Paused: r.State == monitor.Paused, Stored: r.Stored}
	known.Idle = r.State == monitor.Paused || r.State == monitor.Failed || r.State == monitor.Waiting || r.State == monitor.OnStandby
	if stored := r.Local.Stored; r.State == monitor.OnStandby && stored != nil { // the checkpoint moves only by hundreds of events
		known.Partial.Acknowledged = stored.Acknowledged
	}
	return b.source.Own(known, &r)
}

var (
	progressGauge    = gauge("progress", "1 for the present verdict on whether events move.", "verdict")
	stalledGauge     = gauge("stalled", "1 for the component that causes a stall.", "side")
	waitingGauge     = gauge("waiting_seconds", "How long WAL or rows have waited without any progress.")
	limitGauge       = gauge("slot_limit_bytes", "How much WAL Postgres keeps for the slot at most: max_slot_wal_keep_size.")
	roomGauge        = gauge("slot_room_bytes", "How much more WAL the slot may keep before it can be lost.")
	roomSecondsGauge = gauge("slot_room_seconds", "Time until the slot reaches its limit, at the rate of the last five minutes. Absent unless it grows.")
	heldBackGauge    = gauge("slot_held_back_seconds", "Age of the transaction that holds the slot back, 0 if there is none.")
)

// collectGuard reports the guard's gauges.
func collectGuard(s *monitor.Status, set func(gauge *prometheus.Desc, value float64, label ...string)) {
	p := s.Progress
	verdict := flow.Unknown
	if p != nil {
		verdict = p.Verdict
	}
	for _, v := range flow.Verdicts() {
		set(progressGauge, oneIf(verdict == v), string(v))
	}
	if verdict != flow.Unknown {
		set(waitingGauge, p.Seconds)
		for _, side := range flow.Sides() {
			set(stalledGauge, oneIf(p.Side == side), string(side))
		}
	}
	if r := s.Room; r != nil {
		set(limitGauge, float64(r.Limit))
		set(roomGauge, float64(r.Left))
		if r.Seconds > 0 || r.Left == 0 {
			set(roomSecondsGauge, r.Seconds)
		}
	}
	if s.WALStatus != "" {
		set(heldBackGauge, cmp.Or(s.HeldBackBy, &flow.Transaction{}).Seconds)
	}
}
