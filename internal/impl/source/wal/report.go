package wal

import (
	"cmp"
	"fmt"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/replication"
)

const waitsForStandby = "Postgres sends nothing until the standbys that synchronized_standby_slots names have the WAL: start the standby, or take its slot out of that setting"

const waitsForWalsender = "Postgres sends nothing for longer than wal_sender_timeout, but its walsender, pid %s, is busy: before Postgres 16 it says nothing while it decodes " +
	"a large transaction without events, such as REFRESH MATERIALIZED VIEW or a rewrite of a table; " +
	"if it uses no CPU, it hangs: SELECT pg_catalog.pg_terminate_backend(%[1]s)"

// ChecksOverdue is how long the checks of slot and publication may fail before a warning.
const ChecksOverdue = time.Minute

// tick updates status and metrics. Feedback calls it ten times a second.
func (s *session) tick(confirmed event.LSN) {
	s.outlet.Monitor.Confirmed.Store(uint64(confirmed))
	// Even in a backlog, there may briefly be no event in flight. Then the lag is measured from the last acknowledged transaction.
	checked := s.outlet.Monitor.InFlight(s.inflight.Pending(), cmp.Or(s.inflight.Oldest(), s.runner.lastCommit.Swap(0))) == monitor.Streaming // before that, a gap may still be found
	if !checked || s.isBusy() {
		s.ticks.wake()
	}
	if until := s.outlet.Until; until != 0 && replication.Reached(confirmed, until) && checked {
		s.outlet.Finish()
	}
}

// checkpointed is called after checkpoint c has been written, and updates the status.
func (s *session) checkpointed(c *checkpoint.Checkpoint) {
	s.ticks.feedback.Wake()
	s.coverage.replaceStaleWalsender(c)
	s.index.add(c)
	if resumed := s.keeper.Load() != nil; resumed && c.Progress() != s.resumed {
		s.outlet.Progressed()
	}
	s.outlet.Monitor.Update(func(r *monitor.Record) {
		r.Checkpoint, r.Checkpointed, r.Stored = c.Pos.String(), c.Time, c.Progress()
	})
}

// finished is called when all events of a transaction are acknowledged.
func (s *session) finished(commit time.Time) {
	s.runner.lastCommit.Store(commit.UnixMicro())
	if onlyIgnored := commit.UnixMicro() > s.lastSent.Load(); onlyIgnored {
		return
	}
	// Clamp at 0: the clock skew between Postgres and this host may exceed the latency.
	s.outlet.Monitor.CommitToAck.Observe(max(0, s.output.Sink.LastAck().Sub(commit).Seconds()))
}

// reportSlot is called with the slot's state after each poll of the session.
func (s *session) reportSlot(slot *replication.Slot) {
	s.updateSlot(slot)
	s.outlet.Monitor.Watcher.Offer(slot)
	s.followCatchUp(slot)
}

// updateSlot adds the slot's state to status and metrics. Watch calls it.
func (s *session) updateSlot(slot *replication.Slot) {
	// The walsender briefly waits even for a healthy standby. Assume an outage only if two checks in a row see it waiting, with no progress.
	standbyIsDown := s.slot.WaitsForStandby && slot.WaitsForStandby && s.slot.ConfirmedFlush == slot.ConfirmedFlush
	s.slot = *slot
	waitsFor, reason := "", ""
	switch {
	case standbyIsDown:
		waitsFor, reason = "standby", waitsForStandby
	case s.feedback.Silent():
		waitsFor, reason = "walsender", fmt.Sprintf(waitsForWalsender, slot.ActivePID)
	}
	s.outlet.Monitor.Update(func(r *monitor.Record) {
		switch {
		case waitsFor != "" && r.WaitsFor != waitsFor:
			s.outlet.DB.Log.Warn().Stringer("confirmed_lsn", slot.ConfirmedFlush).Msg(reason)
		case waitsFor == "" && r.WaitsFor != "":
			s.outlet.DB.Log.Info().Msg("Postgres sends again")
		}
		if slot.Synchronous && !r.Synchronous {
			s.outlet.DB.Log.Warn().Msg(monitor.SynchronousStandby)
		}
		r.WaitsFor, r.Waits, r.Synchronous = waitsFor, reason, slot.Synchronous
	})
}

// updateChecks records the result of the periodic check of slot and publication, and warns if it keeps failing, for example on a busy server.
// Publishing continues meanwhile, but a table dropped from the publication would go unnoticed.
func (s *session) updateChecks(err error) {
	if err == nil {
		s.lastCheck = time.Now()
		s.checked.Store(new(s.slot))
		s.observe()
		if w := s.coverage.schemas; w != nil {
			w.replaceWalsender(&s.slot)
		}
	}
	overdue := time.Since(s.lastCheck) > ChecksOverdue
	s.outlet.Monitor.Update(func(r *monitor.Record) {
		switch {
		case overdue && r.UncheckedSince.IsZero():
			s.outlet.DB.Log.Warn().Err(err).Time("since", s.lastCheck).Msg("slot and publication cannot be checked: until they can, it goes unnoticed if a table is taken out of the publication")
			r.UncheckedSince = s.lastCheck
		case !overdue && !r.UncheckedSince.IsZero():
			s.outlet.DB.Log.Info().Msg("slot and publication are checked again")
			r.UncheckedSince = time.Time{}
		}
	})
}

// rowUpdated counts an UPDATE that has changed a published column, and logs the first one.
func (r *Runner) rowUpdated(table string) {
	r.outlet.Monitor.Updated.Inc()
	if !r.sawUpdate {
		r.sawUpdate = true
		r.outlet.DB.Log.Warn().Str("table", table).Msg("a published column was updated, but the event has the values of the INSERT: write each row complete, in one INSERT. " +
			"With the audit on, `walferry status` names the periods of such rows. Further updates are only counted, in walferry_updates_ignored_total")
	}
}
