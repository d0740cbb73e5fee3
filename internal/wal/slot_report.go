package wal

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/replication"
)

const waitsForStandby = "Postgres sends nothing until the standbys that synchronized_standby_slots names have the WAL: start the standby, or take its slot out of that setting"

const waitsForWalsender = "Postgres sends nothing for longer than wal_sender_timeout, but its walsender, pid %s, is busy: before Postgres 16 it says nothing while it decodes " +
	"a large transaction without events, such as REFRESH MATERIALIZED VIEW or a rewrite of a table; " +
	"if it uses no CPU, it hangs: SELECT pg_catalog.pg_terminate_backend(%[1]s)"

const waitsForCommit = "events wait, because the COMMIT of transaction %d waits for a standby server of synchronous_standby_names"

const waitsForAnswer = "events wait, because Postgres has a synchronous standby server, and walferry cannot ask whether their COMMIT has returned: %v"

// ChecksOverdue is how long the checks of slot and publication may fail before
// a warning.
const ChecksOverdue = time.Minute

// slotReport shows in the log and in the status what a session's Watch finds.
// Only the goroutine of the Watch may call its methods, except commitWaits.
type slotReport struct {
	outlet *downstream.Outlet
	// latest is the slot's state at the last poll.
	latest replication.Slot
	// checked is the slot's state before the last successful check of the
	// publication. Any goroutine may read it.
	checked atomic.Pointer[replication.Slot]
	// checkedAt is the time of that check.
	checkedAt time.Time
	// byWalsender and byCommit say what holds events up. The lock of the
	// monitor guards them.
	byWalsender, byCommit holdUp
}

// holdUp is what events wait for in Postgres. It is zero if they do not wait.
type holdUp struct {
	waitsFor string // see monitor.Status.WaitsFor
	reason   string
}

// waitOfCommit describes w, which may be nil.
func waitOfCommit(w *replication.CommitWait) holdUp {
	switch {
	case w == nil:
		return holdUp{}
	case w.Err != nil:
		return holdUp{"postgres", fmt.Sprintf(waitsForAnswer, w.Err)}
	}
	return holdUp{"standby", fmt.Sprintf(waitsForCommit, w.XID)}
}

// update reports the slot's state after a poll. silent says that the walsender
// has sent nothing for longer than its timeout.
func (p *slotReport) update(slot *replication.Slot, silent bool) {
	// The walsender briefly waits even for a healthy standby. So that counts as
	// an outage only if two polls in a row see it waiting, without progress.
	waitsAgain := p.latest.WaitsForStandby && slot.WaitsForStandby
	standbyIsDown := waitsAgain && p.latest.Position() == slot.Position()
	p.latest = *slot

	var found holdUp
	switch {
	case standbyIsDown:
		found = holdUp{"standby", waitsForStandby}
	case silent:
		found = holdUp{"walsender", fmt.Sprintf(waitsForWalsender, slot.ActivePID)}
	}
	p.outlet.Monitor.Update(func(r *monitor.Record) {
		p.byWalsender = found
		p.show(r)
		if slot.Synchronous && !r.Synchronous {
			p.outlet.DB.Log.Warn().Msg(monitor.SynchronousStandby)
		}
		r.Synchronous = slot.Synchronous
	})
	p.outlet.Monitor.Watcher.Offer(slot)
}

// commitWaits implements replication.Commits.Waits.
func (p *slotReport) commitWaits(w *replication.CommitWait) {
	p.outlet.Monitor.Update(func(r *monitor.Record) {
		p.byCommit = waitOfCommit(w)
		p.show(r)
	})
}

// show writes what events wait for to r, and logs a change.
func (p *slotReport) show(r *monitor.Record) {
	now := cmp.Or(p.byCommit, p.byWalsender)
	log := &p.outlet.DB.Log
	switch {
	case now.waitsFor != "" && r.WaitsFor != now.waitsFor:
		log.Warn().Stringer("confirmed_lsn", event.LSN(p.outlet.Monitor.Confirmed.Load())).Msg(now.reason)
	case now.waitsFor == "" && r.WaitsFor != "":
		log.Info().Msg("events no longer wait for Postgres")
	}
	r.WaitsFor = now.waitsFor
	r.Waits = now.reason
}

// noteChecked records that the slot and the publication were found intact.
func (p *slotReport) noteChecked() {
	p.checkedAt = time.Now()
	p.checked.Store(new(p.latest))
}

// warnIfOverdue warns if the checks keep failing, for example on a busy server.
// err is the result of the last one. Publishing continues meanwhile, but a
// table that leaves the publication would go unnoticed.
func (p *slotReport) warnIfOverdue(err error) {
	overdue := time.Since(p.checkedAt) > ChecksOverdue
	log := &p.outlet.DB.Log
	p.outlet.Monitor.Update(func(r *monitor.Record) {
		switch {
		case overdue && r.UncheckedSince.IsZero():
			log.Warn().Err(err).Time("since", p.checkedAt).
				Msg("slot and publication cannot be checked: until they can, it goes unnoticed if a table is taken out of the publication")
			r.UncheckedSince = p.checkedAt
		case !overdue && !r.UncheckedSince.IsZero():
			log.Info().Msg("slot and publication are checked again")
			r.UncheckedSince = time.Time{}
		}
	})
}
