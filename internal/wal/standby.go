package wal

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// awaitFreeSlot waits until no instance holds the slot, or ctx ends. It polls
// on one connection: each attempt to open the stream would cost the server two
// processes.
func (r *Runner) awaitFreeSlot(ctx context.Context) {
	// If the connection fails, the next session reports it.
	_ = r.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		if r.outlet.DB.Sidecar != "" {
			_ = r.followLeader(ctx, conn) // a checkpoint that stays is reported at the takeover
		}
		replication.AwaitFree(ctx, conn, r.outlet.DB.Database.Slot)
		return nil
	})
}

// standBy waits while another instance holds the slot. It fails only if Options.Until is set.
func (r *Runner) standBy(ctx context.Context) error {
	if r.outlet.Until == 0 {
		r.awaitFreeSlot(ctx)
		return nil
	}
	err := r.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error { return r.awaitOtherReader(ctx, conn) })
	if ctx.Err() == nil {
		return err
	}
	return nil // the next session waits on
}

// awaitOtherReader waits until the slot is free or ctx ends. It ends Run if the slot's holder has published everything up to Options.Until.
func (r *Runner) awaitOtherReader(ctx context.Context, conn *pgx.Conn) error {
	defer state.Hurry(ctx, r.outlet.DB.Store)()
	explain := sync.OnceFunc(func() {
		r.outlet.DB.Log.Info().Msg("with * in synchronous_standby_names and no checkpoint, the wait for the slot's holder lasts until the open transactions have ended")
	})
	for ; ; wait.For(ctx, 250*time.Millisecond) {
		slot, err := replication.ReadSlot(ctx, conn, r.outlet.DB.Database.Slot)
		if err != nil || !slot.Active {
			return err
		}
		passed, err := hasPassed(ctx, r.outlet.DB, conn, slot, r.outlet.Until)
		if err != nil {
			return err
		}
		if !passed {
			if r.outlet.DB.Store == nil && slot.Standbys == replication.Wildcard {
				explain()
			}
			continue
		}
		if err := r.checkPublished(ctx, conn, slot); err != nil {
			return err
		}
		r.outlet.DB.Log.Info().Str("holder", slot.Holder).Stringer("confirmed_lsn", slot.Position()).Msg("the slot's holder has confirmed the LSN")
		r.outlet.Finish()
		return nil
	}
}

// checkPublished fails unless the checkpoint covers what the slot has confirmed. It does if a walferry with this configuration reads the
// slot, because that writes the checkpoint first.
func (r *Runner) checkPublished(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) error {
	if r.outlet.DB.Store == nil {
		return nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	c, err := r.outlet.DB.ReadCheckpoint(ctx)
	if err != nil {
		return err
	}
	if c == nil {
		return r.outlet.DB.NoCheckpoint()
	}
	if err := c.OfCluster(slot.Name, server.SystemID); err != nil {
		return err
	}
	if c.Pos < slot.ConfirmedFlush {
		return &replication.GapError{
			Slot: slot.Name, From: c.Pos, To: slot.ConfirmedFlush,
			Reason: "it has confirmed more than the checkpoint covers, and is read by " + slot.Holder,
		}
	}
	return nil
}
