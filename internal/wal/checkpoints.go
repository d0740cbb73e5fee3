package wal

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/replication"
)

// checkpoints writes the checkpoints of a session, and so decides which LSN may
// be confirmed to Postgres.
type checkpoints struct {
	outlet   *downstream.Outlet
	output   *downstream.Session
	stream   *replication.Stream
	inflight *replication.Inflight
	// keeper is nil until the session has resumed, and if it writes no checkpoints.
	keeper atomic.Pointer[checkpoint.Keeper]
}

// confirmable returns the highest LSN that may be confirmed to Postgres. The
// broker has acknowledged all events before it. If there is a store or a
// sidecar, a written checkpoint also covers it.
func (c *checkpoints) confirmable() event.LSN {
	if c.outlet.DB.Store == nil && c.outlet.DB.Sidecar == "" {
		return c.inflight.Flushed()
	}
	if k := c.keeper.Load(); k != nil {
		return k.Confirmable()
	}
	return c.stream.Confirmed
}

// started reports whether checkpoints can be written to a store, from which the
// next session resumes.
func (c *checkpoints) started() bool { return c.outlet.DB.Store != nil && c.keeper.Load() != nil }

// awaitsStore reports whether the session has yet to open its store.
func (c *checkpoints) awaitsStore() bool { return c.outlet.DB.Store != nil && !c.started() }

// keep writes checkpoints in the background until end is called. If the store
// does not answer, it is opened again. That is impossible with exactly-once,
// where the store shares its client with the sink.
func (c *checkpoints) keep(ctx context.Context, ticker *wait.Ticker, exactlyOnce bool) (end func()) {
	k := c.keeper.Load()
	if k == nil {
		return func() {}
	}
	k.NextTick = ticker.Next
	// A write in progress may finish, or its outcome would be unknown.
	writing, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	stop := c.output.Background(ctx, func(ctx context.Context) error {
		for {
			err := k.Run(ctx, writing)
			if !errors.Is(err, checkpoint.ErrUnanswered) || ctx.Err() != nil || exactlyOnce {
				return err
			}
			c.outlet.DB.Log.Warn().Err(err).Msg("nothing is confirmed until " + c.outlet.DB.Store.Place() + " takes a checkpoint")
			if err := c.reopenStore(ctx, k); err != nil {
				return err
			}
		}
	})
	return func() {
		defer giveUp()
		defer time.AfterFunc(c.output.LastWriteTimeout(ctx, context.Cause(ctx)), giveUp).Stop()
		stop()
	}
}

// reopenStore opens the store again, and tries that until it answers or ctx
// ends. Ending the session instead would cause duplicates after every outage of
// Kafka.
func (c *checkpoints) reopenStore(ctx context.Context, k *checkpoint.Keeper) error {
	for ; ctx.Err() == nil; wait.For(ctx, time.Second) {
		store, err := c.acquireStore(ctx)
		if err == nil {
			// Until the session has ended, only this goroutine uses the store.
			c.output.Store.Close()
			c.output.Store = store
			return k.Reopen(store)
		}
		lostSlot := errors.Is(err, replication.ErrStreamEnded)
		isFinal := ctx.Err() == nil && !c.outlet.Retries(err)
		if lostSlot || isFinal {
			return err
		}
	}
	return nil
}

// acquireStore opens the store, unless another instance has taken over the
// slot. Opening it would fence that instance.
func (c *checkpoints) acquireStore(ctx context.Context) (checkpoint.Store, error) {
	err := c.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error { return c.stream.CheckSlotHeld(ctx, conn) })
	if err != nil {
		return nil, err
	}
	return c.outlet.DB.Store.Acquire(ctx, c.stream.Server.SystemID)
}

// observe offers the snapshot of a slot's state to the next checkpoints. slot
// may be nil. The publication must have been found intact after that state was
// read, so that the slot sends every row that the snapshot sees.
func (c *checkpoints) observe(slot *replication.Slot) {
	if k := c.keeper.Load(); k != nil && slot != nil {
		k.Observe(slot)
	}
}
