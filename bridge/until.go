package bridge

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// standBy waits while another instance holds the slot. It fails only if Options.Until is set.
func (b *Bridge) standBy(ctx context.Context) error {
	if b.options.Until == 0 {
		b.awaitFreeSlot(ctx)
		return nil
	}
	err := b.options.WithSQL(ctx, func(conn *pgx.Conn) error { return b.awaitOtherReader(ctx, conn) })
	if ctx.Err() == nil {
		return err
	}
	return nil // the next session waits on
}

// awaitOtherReader waits until the slot is free or ctx ends. It ends Run if the slot's holder has published everything up to Options.Until.
func (b *Bridge) awaitOtherReader(ctx context.Context, conn *pgx.Conn) error {
	defer state.Hurry(ctx, b.state)()
	for ; ; pause(ctx, 250*time.Millisecond) {
		slot, err := replication.ReadSlot(ctx, conn, b.db.Slot)
		if err != nil || !slot.Active {
			return err
		}
		if !replication.Reached(slot.ConfirmedFlush, b.options.Until) {
			continue
		}
		if err := b.checkPublished(ctx, conn, slot); err != nil {
			return err
		}
		b.log.Info().Str("holder", slot.Holder).Stringer("confirmed_lsn", slot.ConfirmedFlush).Msg("the slot's holder has confirmed the LSN")
		b.reached()
		return nil
	}
}

// checkPublished fails unless the checkpoint covers what the slot has confirmed. It does if a walferry with this configuration reads the
// slot, because that writes the checkpoint first.
func (b *Bridge) checkPublished(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) error {
	if b.state == nil {
		return nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	c, err := b.options.ReadCheckpoint(ctx)
	if err != nil {
		return err
	}
	if c == nil {
		return b.options.NoCheckpoint()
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
