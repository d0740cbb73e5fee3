package bridge

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/wiring"
)

// followHostsEvery is how often a bridge without sessions checks that its server still answers.
const followHostsEvery = 5 * time.Second

// followHosts lets a paused or halted bridge change its server after a failover. Any other bridge does that between its sessions.
func (b *Bridge) followHosts(ctx context.Context) error {
	for ; ctx.Err() == nil; wait.Tick(ctx, followHostsEvery) {
		s := b.Status()
		hasNoSessions := s.State == monitor.Paused || s.State.Halted()
		if hasNoSessions && !s.Local.SeesPostgres {
			b.out.DB.PG.Choice().Doubt()
		}
	}
	return nil
}

// leaveIfSuperseded closes the connections to the bridge's server once another instance has continued on a later timeline.
// Fencing does not stop a poller, nor a leader without events. stored is the timeline of the checkpoint.
func (b *Bridge) leaveIfSuperseded(ctx context.Context, stored pg.Timeline) {
	state := b.monitor.Record().State
	usesServer := state == monitor.Streaming || state == monitor.Blocked || state == monitor.OnStandby
	if !usesServer || !b.out.DB.CheckpointDecides() {
		return
	}
	choice := b.out.DB.PG.Choice()
	if own := choice.Server(); own.Timeline.Before(stored) {
		b.options.Log.Warn().Str("server", own.Name()).Uint32("timeline", stored.ID).
			Msg("leaving this server, because another instance has continued on a later timeline")
		choice.Leave(own.Timeline)
	}
}

// awaitsNewPrimary reports whether err is about an old primary, and the bridge waits for another server instead of ending.
func (b *Bridge) awaitsNewPrimary(err error) bool {
	isUnattended := b.hasWorked() || b.options.Recovers
	return wiring.IsOldPrimary(err) && isUnattended && b.options.Until == 0
}
