package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/auditing"
	"github.com/walferry/walferry/internal/database"
)

// audits schedules the audits of a database: those of recent rows, and the passes over all rows.
type audits struct {
	db     database.DB
	recent schedule
	// whole spaces the passes over small tables, and the attempts after an error. For large tables, each audit says when
	// the next slice is due.
	whole schedule
	// job is what the next run of whole does.
	job audit.Job
}

func newAudits(db database.DB, first time.Duration) audits {
	return audits{
		db:     db,
		recent: schedule{first: recentEvery, every: recentEvery, rest: 1},
		whole:  schedule{first: first, every: time.Hour, rest: 200},
		job:    audit.AfterStart,
	}
}

// noteLoss restarts the pass. A loss that is known at the start does not, or each reload would do so until it is repaired.
func (a *audits) noteLoss() {
	a.whole.pause = 0
	a.whole.next = time.Now().Add(firstPause)
	if a.job != audit.AfterStart {
		a.job = audit.AfterLoss
	}
}

// runDue runs the audit that has been due for longer, if any is.
func (a *audits) runDue(ctx context.Context) {
	recentIsFirst := a.job != audit.AfterStart && a.recent.next.Before(a.whole.next)
	switch {
	case recentIsFirst && a.recent.due():
		next, err := a.run(ctx, &a.recent, audit.Recent)
		due := time.Now().Add(next.In)
		if err == nil && next.Sliced && due.Before(a.whole.next) { // a table is new, or a slice has given way
			a.whole.next = due
		}
	case a.whole.due():
		a.continuePass(ctx)
	}
}

func (a *audits) continuePass(ctx context.Context) {
	job := a.job
	next, err := a.run(ctx, &a.whole, job)
	if errors.Is(err, audit.ErrGaveWay) {
		a.whole.next = time.Now().Add(min(a.whole.pause, recentEvery))
	}
	if err != nil && !next.Sliced {
		return
	}
	a.job = audit.Slice
	underWay := next.Sliced && next.In == 0
	switch {
	case !next.Sliced, job == audit.AfterStart: // it has compared the recent rows
		a.recent.next = time.Now().Add(recentEvery)
	case !underWay: // only an audit of recent rows brings the whole report up to date
		a.recent.next = time.Now()
	}
	if underWay || (next.Sliced && err == nil) {
		a.whole.pause = 0
		a.whole.next = time.Now().Add(next.In)
	}
}

// run does a job, and logs its result. If only some tables have failed, it returns both values.
func (a *audits) run(ctx context.Context, s *schedule, job audit.Job) (_ audit.Next, err error) {
	var out auditing.Outcome
	s.run(func() error {
		out, err = auditing.RunJob(ctx, auditing.Options{DB: a.db, Timeout: upkeepTimeout}, job)
		return err
	})
	log := a.db.Log
	if out.Report.Alarming() {
		for _, p := range out.Report.Unsent {
			log.Error().Str("reason", p.Alarm()).Str("hint", audit.RepairHint).Msg("the audit has found unsent rows")
		}
	}
	switch {
	case err == nil:
		log.Debug().Stringer("result", out.Report).Msg("audited")
	case ctx.Err() == nil && !errors.Is(err, audit.ErrGaveWay):
		withHint(log.Warn(), err).Msg("the audit has failed, and is repeated later")
	}
	return out.Next, err
}
