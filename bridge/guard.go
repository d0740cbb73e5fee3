package bridge

import (
	"cmp"
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/wait"
)

// Guard watches the slot for Status and the metrics until ctx ends, and returns nil. It also keeps the slots from idling out, and the retention slot
// within its size. Run does that itself: call it after Run has failed.
func (b *Bridge) Guard(ctx context.Context) error {
	defer wait.Background(ctx, func(error) {}, b.source.Maintain, b.followStore)()
	return b.monitor.Watcher.Run(ctx)
}

// own tells the guard what only this instance knows.
func (b *Bridge) own() guard.Own {
	r := b.monitor.Record()
	known := guard.Own{Halted: r.State.Halted(), Paused: r.State == Paused, Stored: r.Stored}
	known.Idle = r.State == Paused || r.State == Failed || r.State == Waiting || r.State == OnStandby
	return b.source.Own(known, &r)
}

// cure returns the hint for the error that ended a session. After a halt, whose note is n, it has the command itself, which `walferry dlq show` would print.
func (b *Bridge) cure(hint string, n *PoisonNote) string {
	if n == nil || b.out.DB.Store == nil {
		return hint
	}
	if n.XID != 0 {
		return quote.Command("`walferry dlq skip --database %s %s`", b.options.Database.Name, n.Position) + " publishes the rows of this transaction that the outbox " +
			"tables still hold, and loses the rest of it; until then nothing after it is published"
	}
	what := "the event"
	if n.ID != "" {
		what = quote.Sprintf("the event with id %q", strings.ReplaceAll(n.ID[:min(len(n.ID), halt.MaxID)], "`", "'"))
	}
	add := quote.Command("`walferry dlq add --database %s %s`", b.options.Database.Name, n.Position) + " makes " + what + " a dead letter"
	switch noRow := halt.WhyNoRow(b.out.DB, n); {
	case !n.WithoutPayload:
	case noRow == "":
		add += " without its payload, which stays in its row (if the row is deleted, that needs --discard-payload)"
	default:
		add = quote.Command("`walferry dlq add --discard-payload --database %s %s`", b.options.Database.Name, n.Position) +
			" gives up " + what + " permanently, because " + noRow
	}
	return strings.Replace(hint, wayOut, add+"; until then nothing after it is published", 1)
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
func collectGuard(s *Status, set func(gauge *prometheus.Desc, value float64, label ...string)) {
	p := cmp.Or(s.Progress, &guard.Judgement{Verdict: guard.Unknown})
	for _, v := range guard.Verdicts() {
		set(progressGauge, oneIf(p.Verdict == v), string(v))
	}
	if p.Verdict != guard.Unknown {
		set(waitingGauge, p.Seconds)
		for _, side := range guard.Sides() {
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
		set(heldBackGauge, cmp.Or(s.HeldBackBy, &guard.Transaction{}).Seconds)
	}
}
