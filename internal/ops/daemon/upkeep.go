package daemon

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/ops/auditing"
	"github.com/walferry/walferry/internal/ops/prune"
	"github.com/walferry/walferry/internal/proof/audit"
)

// upkeep audits and prunes the outbox tables while its instance publishes. It works as the commands do, on connections of its own, so the
// bridge never waits for it.
type upkeep struct {
	db     database.DB
	status func() bridge.Status
	failed *prometheus.GaugeVec
	pruned atomic.Pointer[monitor.Pruned]

	whole, recent, pruning schedule
	audited                time.Time // how far the last successful audit has come, by Postgres' clock
	lost                   string    // the last loss at the broker
}

// schedule spaces the runs of a task. The first ones follow each other quickly, so that a new deployment soon has a result.
type schedule struct {
	every time.Duration // the usual pause
	rest  time.Duration // a pause is at least this many times as long as the run before it, up to a day
	pause time.Duration
	next  time.Time
}

const (
	firstPause  = 2 * time.Second
	recentEvery = 5 * time.Minute
	// upkeepTimeout limits each wait for the bridge or for Postgres.
	upkeepTimeout = 5 * time.Minute
	// overhead is the part of a run that is taken for waiting, and not for work.
	overhead = 5 * time.Second
	// lateCommits is how far an audit of recent rows reaches back into the time that is verified.
	lateCommits = time.Minute
)

func (s *schedule) due() bool { return !time.Now().Before(s.next) }

// run runs the task, and plans its next run.
func (s *schedule) run(task func() error) {
	began := time.Now()
	err := task()
	rest := min(s.rest*(time.Since(began)-overhead), 24*time.Hour)
	if err != nil { // it may only have waited
		rest = min(rest, s.every)
	}
	s.pause = min(max(2*s.pause, firstPause), s.every)
	s.next = time.Now().Add(max(s.pause, rest))
}

func newUpkeep(db database.DB, status func() bridge.Status, failed *prometheus.GaugeVec) *upkeep {
	u := &upkeep{
		db: db, status: status, failed: failed,
		whole:   schedule{every: time.Hour, rest: 200},
		recent:  schedule{every: recentEvery, pause: recentEvery, rest: 1},
		pruning: schedule{every: min(db.Database.Keep, time.Hour), rest: 4},
	}
	u.db.DialPostgres = u.dial
	return u
}

// run works until ctx ends.
func (u *upkeep) run(ctx context.Context) error {
	audits, prunes := u.db.Database.Audit, u.db.Database.Keep > 0
	defer u.forgetPruned()
	for ; (audits || prunes) && ctx.Err() == nil; wait.For(ctx, time.Second) {
		s := u.status()
		if s.Lost != u.lost { // the totals are withdrawn
			u.lost, u.whole.pause, u.whole.next = s.Lost, 0, time.Now().Add(firstPause)
		}
		switch {
		case s.State == bridge.OnStandby:
			u.forgetPruned()
		case s.State != bridge.Streaming:
		case prunes && u.pruning.due() && (!audits || u.pruning.next.Before(u.whole.next)):
			u.pruning.run(func() error { return u.prune(ctx) })
		case audits && u.whole.due():
			u.whole.run(func() error { return u.audit(ctx, audit.Always()) })
		case !u.audited.IsZero() && u.recent.due():
			u.recent.run(func() error { return u.audit(ctx, audit.Since(u.audited.Add(-lateCommits))) })
		}
	}
	return nil
}

func (u *upkeep) audit(ctx context.Context, ages audit.Span) error {
	log := u.db.Log
	report, err := auditing.Run(ctx, auditing.Options{DB: u.db, Ages: ages, Background: true, Timeout: upkeepTimeout})
	if report.Alarming() {
		for _, p := range report.Unsent {
			log.Error().Str("reason", p.Alarm()).Str("hint", audit.RepairHint).Msg("the audit has found unsent rows")
		}
	}
	switch {
	case err == nil:
		u.audited, u.recent.next = cmp.Or(report.VerifiedUpTo, report.Time), time.Now().Add(u.recent.every)
		log.Debug().Stringer("result", report).Msg("audited")
	case ctx.Err() == nil && !errors.Is(err, audit.ErrGaveWay):
		log.Warn().Err(err).Msg("the audit has failed, and is repeated later")
	}
	return err
}

func (u *upkeep) prune(ctx context.Context) error {
	log := u.db.Log
	say := func(line string) { log.Info().Str("task", "prune").Msg(line) }
	err := prune.Run(ctx, prune.Options{DB: u.db, Keep: u.db.Database.Keep, Background: true, Timeout: upkeepTimeout, Say: say})
	if ctx.Err() != nil || errors.Is(err, audit.ErrGaveWay) {
		return err
	}
	result, failed := &monitor.Pruned{Time: time.Now()}, 0.0
	if err != nil {
		log.Warn().Err(err).Msg("old rows could not all be deleted; that is repeated later")
		result.Error, failed = err.Error(), 1
	}
	u.pruned.Store(result)
	u.failed.WithLabelValues(u.db.Database.Name).Set(failed)
	return err
}

func (u *upkeep) forgetPruned() {
	if u.pruned.Swap(nil) != nil {
		u.failed.DeleteLabelValues(u.db.Database.Name)
	}
}
