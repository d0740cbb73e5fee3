package bridge

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/quote"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/replication"
)

// Guard watches the slot for Status and the metrics until ctx ends, and returns nil. It also keeps the slots from idling out, and the retention slot
// within its size. Run does that itself: call it after Run has failed.
func (b *Bridge) Guard(ctx context.Context) error {
	defer wal.Background(ctx, func(error) {}, b.retainWithoutStream)()
	return b.watcher.Run(ctx)
}

// own tells the guard what only this instance knows.
func (b *Bridge) own() guard.Own {
	b.mu.Lock()
	status := b.status
	b.mu.Unlock()
	state := status.State
	o := guard.Own{Halted: state.Halted(), Paused: state == Paused, Stored: status.stored}
	o.Idle = state == Paused || state == Failed || state == Waiting || state == OnStandby
	if b.db.Polls() {
		if o.Session = state == Streaming || state == Draining; status.WaitsFor != "" {
			o.Waits, o.Why = guard.Postgres, status.waits
		} else if status.Inflight > 0 {
			o.Waits = guard.Broker
		}
		o.Standby = state == OnStandby
		return o
	}
	s := b.latest.Load()
	if s == nil {
		return o
	}
	if o.Walsender = s.pid; s.session == nil {
		return o
	}
	o.Session, o.Delivered, o.Reader = true, s.inflight.Flushed(), b.catchUp.Awaited()
	if b.state == nil {
		o.Stored = s.inflight.Progress()
	}
	switch {
	case b.state != nil && s.keeper.Load() == nil:
		if o.Waits = guard.Store; time.Since(s.began) < storeMoment {
			o.Waits = s.failed
		}
	case state != Streaming && state != Draining, s.inflight.Pending() > 0:
		o.Waits = guard.Broker
	case o.Delivered > s.confirmable():
		o.Waits = guard.Store
	}
	return o
}

// holder is the last session that has held the slot.
type holder struct {
	*session        // nil once it has ended
	pid      string // of its walsender
	began    time.Time
	failed   guard.Side // Store or Broker, if the last session that has ended was waiting for it
}

// storeMoment is how long a healthy store may take to open. Each session begins with that, and the guard looks just then.
const storeMoment = 2 * time.Second

// holdSlot shows the session to the guard until end is called.
func (s *session) holdSlot() (end func()) {
	s.latest.Store(&holder{s, s.stream.PID(), time.Now(), cmp.Or(s.latest.Load(), &holder{}).failed})
	return func() {
		ended := &holder{pid: s.stream.PID()}
		switch {
		case s.state != nil && s.keeper.Load() == nil:
			ended.failed = guard.Store
		case s.sink == nil, s.inflight.Pending() > 0:
			ended.failed = guard.Broker
		}
		s.latest.Store(ended)
	}
}

// reportSlot is called with the slot's state after each poll of the session.
func (s *session) reportSlot(slot *replication.Slot) {
	s.updateSlot(slot)
	s.watcher.Offer(slot)
	s.followCatchUp(slot)
}

// addGuard adds the guard's report, which may be nil, to a status that is complete otherwise.
func (s *Status) addGuard(r *guard.Report) {
	if r == nil {
		return
	}
	s.Progress, s.Room, s.HeldBackBy = &r.Progress, r.Room, r.HeldBackBy
	s.WALStatus, s.RestartLag, s.ConfirmedLag = r.WALStatus, r.RestartLag, r.ConfirmedLag
	switch {
	case !r.Progress.SlotLost:
	case s.Role == "leader": // the slot has been recovered since
		s.Progress = &guard.Progress{Verdict: guard.Unknown, Reason: "the new slot has not been looked at yet"}
	case s.State != SlotLost && s.State != InGap: // nothing else helps before that is mended
		s.Hint = r.Progress.Cure
	}
	if s.State == Paused && s.Progress.Is(guard.Flowing) { // the report is older than the pause
		s.Progress = &guard.Progress{Verdict: guard.Paused}
	}
	if s.State.Halted() && !s.Progress.Is(guard.Stalled) { // that needs no patience
		s.Progress = &guard.Progress{Verdict: guard.Stalled, Side: guard.Bridge, Seconds: r.Progress.Seconds, Reason: "the bridge has halted"}
	}
	if !s.Progress.Is(guard.Stalled) {
		return
	}
	if s.Ready || s.WaitsFor == string(guard.Walsender) { // or else the session has a more exact reason
		s.Ready, s.Reason = false, r.Progress.Reason
	}
	s.Hint = cmp.Or(s.Hint, r.Progress.Cure)
}

// cure returns the hint for the error that ended a session. After a halt it has the command itself, which `walferry dlq show` would print.
func (b *Bridge) cure(hint string, err error) string {
	n := b.poisonOf(err)
	if n == nil || b.state == nil {
		return hint
	}
	if n.XID != 0 {
		return quote.Command("`walferry dlq skip --database %s %s`", b.db.Name, n.Position) + " publishes the rows of this transaction that the outbox " +
			"tables still hold, and loses the rest of it; until then nothing after it is published"
	}
	what := "the event"
	if n.ID != "" {
		what = quote.Sprintf("the event with id %q", strings.ReplaceAll(n.ID[:min(len(n.ID), maxNotedID)], "`", "'"))
	}
	return strings.Replace(hint, wayOut, quote.Command("`walferry dlq add --database %s %s`", b.db.Name, n.Position)+
		" makes "+what+" a dead letter; until then nothing after it is published", 1)
}

var (
	progressGauge    = gauge("progress", "1 for the present verdict on whether events move.", "verdict")
	stalledGauge     = gauge("stalled", "1 for the side that stalls while events wait and nothing moves.", "side")
	waitingGauge     = gauge("waiting_seconds", "For how long something has waited while nothing has moved.")
	limitGauge       = gauge("slot_limit_bytes", "How much WAL Postgres keeps for the slot at most: max_slot_wal_keep_size.")
	roomGauge        = gauge("slot_room_bytes", "How much more WAL the slot may keep before it can be lost.")
	roomSecondsGauge = gauge("slot_room_seconds", "Time until the slot's room is used up, at the rate of the last minutes. No value unless the slot grows.")
	heldBackGauge    = gauge("slot_held_back_seconds", "Age of the transaction that holds the slot back, 0 if there is none.")
)

// collectGuard reports the guard's gauges.
func collectGuard(s *Status, set func(gauge *prometheus.Desc, value float64, label ...string)) {
	p := cmp.Or(s.Progress, &guard.Progress{Verdict: guard.Unknown})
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
