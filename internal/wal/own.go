package wal

import (
	"cmp"
	"time"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
)

// Own implements downstream.Runner. It tells the guard how far the session has
// come, and whether it waits for the broker or for the store.
func (r *Runner) Own(o guard.Own, status *monitor.Record) guard.Own {
	state := status.State
	s := r.latest.Load()
	if s == nil {
		return o
	}
	o.Walsender = s.pid
	if s.session == nil {
		return o
	}
	o.Session, o.Delivered, o.Reader = true, s.inflight.Flushed(), r.catchUp.Awaited()
	if !r.outlet.Monitor.IsBlocked() {
		o.Partial.After, o.Partial.Acknowledged = s.inflight.Partial()
	}
	if r.outlet.DB.Store == nil {
		o.Stored = s.inflight.Progress()
	}
	switch {
	case s.checkpoints.awaitsStore():
		o.Waits = guard.Store
		if time.Since(s.began) < storeMoment {
			o.Waits = s.failed
		}
	case state != monitor.Streaming && state != monitor.Draining, s.inflight.Pending() > 0:
		o.Waits = guard.Broker
	case status.WaitsFor == "standby":
		o.Waits = guard.Standby
		o.Why = status.Waits
	case status.WaitsFor == "postgres":
		o.Waits = guard.Postgres
		o.Why = status.Waits
	case o.Delivered > s.checkpoints.confirmable():
		o.Waits = guard.Store
	}
	return o
}

// lastSession is the last session that has held the slot.
type lastSession struct {
	*session        // nil once it has ended
	pid      string // of its walsender
	began    time.Time
	failed   guard.Side // Store or Broker, if the last session that has ended was waiting for it
}

// storeMoment is how long a healthy store may take to open. During that time,
// the guard is told what the previous session was waiting for.
const storeMoment = 2 * time.Second

// showToGuard makes Own report on a session that holds the slot, until end is
// called.
func (r *Runner) showToGuard(s *session) (end func()) {
	previous := cmp.Or(r.latest.Load(), &lastSession{})
	r.latest.Store(&lastSession{session: s, pid: s.stream.PID(), began: time.Now(), failed: previous.failed})
	r.outlet.Monitor.Update(func(record *monitor.Record) { record.Local.Turn = s.stream.PID() })
	// What the last session has acknowledged says nothing about the lag of this
	// one.
	r.lastCommit.Store(0)
	return func() {
		ended := &lastSession{pid: s.stream.PID()}
		switch {
		case s.checkpoints.awaitsStore():
			ended.failed = guard.Store
		case s.output.Sink == nil, s.inflight.Pending() > 0:
			ended.failed = guard.Broker
		}
		r.latest.Store(ended)
	}
}
