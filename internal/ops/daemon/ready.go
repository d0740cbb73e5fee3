package daemon

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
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
	proven  atomic.Bool
	failure atomic.Pointer[bridge.Error] // of the last check
}

// onlyWaits reports whether a bridge is ready without having a session.
func onlyWaits(s *bridge.Status) bool { return s.State == bridge.OnStandby || s.State == bridge.Paused }

// prove returns when the bridge has had a session, or db has passed the check of a reload, or ctx has ended.
func (r *readiness) prove(ctx context.Context, db database.DB, status func() bridge.Status, log zerolog.Logger) {
	for ; ctx.Err() == nil && !r.proven.Load(); wait.For(ctx, stateEvery) {
		switch s := status(); {
		case s.Role == "leader":
			r.proven.Store(true)
		case onlyWaits(&s):
			r.try(ctx, db, log)
		}
	}
}

func (r *readiness) try(ctx context.Context, db database.DB, log zerolog.Logger) {
	failure, failed := errors.AsType[*bridge.Error](bridge.Explain(db.Database.Name, check(ctx, db)))
	if !failed {
		r.proven.Store(true)
		return
	}
	if ctx.Err() != nil {
		return
	}
	if r.failure.Swap(failure) == nil {
		line := log.Warn().Err(failure.Err)
		if failure.Hint != "" {
			line.Str("hint", failure.Hint)
		}
		line.Msg("not ready, because this instance could not publish; trying again")
	}
	wait.For(ctx, recheckAfter)
}

// correct sets the readiness of a bridge that has no session.
func (r *readiness) correct(s *bridge.Status) {
	switch proven := r.proven.Load(); {
	case proven && standsBy(s):
		s.Ready = true
	case !proven && onlyWaits(s):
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
func standsBy(s *bridge.Status) bool {
	sawLeader := s.Holder != "" // its own session clears that
	waits := s.State == bridge.OnStandby || s.State == bridge.Waiting && sawLeader
	return waits && s.Local.SeesPostgres && slices.Contains([]guard.Side{"", guard.Other, guard.Bridge, guard.Broker, guard.Store}, s.Progress.Side)
}
