package daemon

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
)

const (
	stateEvery   = 50 * time.Millisecond
	recheckAfter = 2 * time.Second
)

// readiness keeps an instance that only waits from being ready before it has shown that it could publish. Otherwise a rollout with a wrong
// address would go on, and end the leader. One success is enough: a later outage says nothing about the configuration.
type readiness struct {
	proven   atomic.Bool
	reaching atomic.Bool                  // a broker.Reachable has not answered yet, so that even a session proves nothing
	failure  atomic.Pointer[bridge.Error] // of the last check
}

// onlyWaits reports whether a bridge is ready without having a session.
func onlyWaits(s *monitor.Status) bool {
	return s.State == monitor.OnStandby || s.State == monitor.Paused
}

// prove returns when ctx has ended, or when the broker was reached and the bridge has had a session or db has passed the check of a reload.
func (r *readiness) prove(ctx context.Context, db database.DB, checks *semaphore.Weighted, status func() monitor.Status, log zerolog.Logger) {
	r.reaching.Store(true)
	for ctx.Err() == nil && r.reaching.Load() {
		r.reaching.Store(!r.passes(ctx, db, broker.Reach(ctx, db.Broker), log))
	}
	for ; ctx.Err() == nil && !r.proven.Load(); wait.For(ctx, stateEvery) {
		switch s := status(); {
		case s.Role == "leader":
			r.proven.Store(true)
		case onlyWaits(&s):
			r.proven.Store(r.passes(ctx, db, checkInTurn(ctx, db, checks), log))
		}
	}
}

// checkInTurn is check, after it has waited for room among the checks of other databases. On a busy server, fifty checks at once would all
// time out, and so would their repetitions.
func checkInTurn(ctx context.Context, db database.DB, checks *semaphore.Weighted) error {
	if err := checks.Acquire(ctx, 1); err != nil {
		return err
	}
	defer checks.Release(1)
	return check(ctx, db)
}

// passes reports whether the result of a check is nil. Otherwise it notes the failure, and waits until the next check is due.
func (r *readiness) passes(ctx context.Context, db database.DB, result error, log zerolog.Logger) bool {
	failure, failed := errors.AsType[*bridge.Error](bridge.Explain(db.Database.Name, result))
	if !failed {
		r.failure.Store(nil)
		return true
	}
	if ctx.Err() != nil {
		return false
	}
	if r.failure.Swap(failure) == nil {
		line := log.Warn().Err(failure.Err)
		if failure.Hint != "" {
			line.Str("hint", failure.Hint)
		}
		line.Msg("not ready, because this instance could not publish; trying again")
	}
	wait.For(ctx, recheckAfter)
	return false
}

// correct sets the readiness of a bridge that has no session, or has not reached its broker.
func (r *readiness) correct(s *monitor.Status) {
	switch proven := r.proven.Load(); {
	case proven && standsBy(s):
		s.Ready = true
	case !proven && onlyWaits(s), r.reaching.Load() && s.Ready:
		s.Ready = false
		s.Reason = "it has not reached all its servers yet"
		if failure := r.failure.Load(); failure != nil {
			s.Reason = "it could not publish: " + finding.Line(failure.Err)
			s.Hint = failure.Hint
		}
	}
}

// standsBy reports whether a bridge is a standby that has no trouble with Postgres. It remains one while the leader is stalled, so that a rollout
// can replace that leader. It also remains one while it tries to take over during an outage of the broker.
func standsBy(s *monitor.Status) bool {
	sawLeader := s.Holder != "" // its own session clears that
	waits := s.State == monitor.OnStandby || s.State == monitor.Waiting && sawLeader
	return waits && s.Local.SeesPostgres && slices.Contains([]flow.Side{"", flow.Other, flow.Bridge, flow.Broker, flow.Store}, s.Progress.Side)
}
