package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source/edit"
)

const (
	// noteTimeout limits all of noteStop, which delays the exit.
	noteTimeout = 10 * time.Second
	// releaseTimeout is how long Postgres may take to notice that a session has ended.
	releaseTimeout = 2 * time.Second
)

// noteStop stores why the member's bridge has ended, for `walferry status`. It stores only what that command cannot find out itself,
// because a check notices when the cause is gone, and a note does not.
func (m *member) noteStop(ctx context.Context) {
	db := m.presence.DB
	ended, failed := errors.AsType[*bridge.Error](m.err)
	if !failed || db.Store == nil || ctx.Err() != nil {
		return
	}
	if errors.Is(ended, edit.ErrRefused) { // the store may be that of another deployment
		return
	}
	local := m.bridge.Status().Local
	if local.Halt != nil && local.Halt.Event != nil { // the event has its own note
		return
	}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	// If the checks of a start pass, the stored values are also known to be those of this database.
	if damage, err := database.Inspect(ctx, db); damage != nil || err != nil {
		return
	}
	if !hasNoOtherHolder(ctx, db, local.Turn) {
		return
	}
	stop := halt.Stop{Time: time.Now().UTC(), Reason: finding.Line(ended.Err), Hint: ended.Hint, Config: m.presence.Config}
	if err := halt.WriteStop(ctx, db, stop); err != nil {
		m.presence.Log.Debug().Err(err).Msg("the reason for the stop cannot be stored")
	}
}

// hasNoOtherHolder reports whether the source is known to be free, or still held by the session that has had this turn.
func hasNoOtherHolder(ctx context.Context, db database.DB, turn string) bool {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	own := instance.Instance{Record: instance.Record{Turn: turn}}
	for ; ctx.Err() == nil; wait.For(ctx, releaseTimeout/10) {
		if hold := db.PeekHold(ctx); hold != nil && (hold.Holder == "" || own.Holds(*hold)) {
			return true
		}
	}
	return false
}
