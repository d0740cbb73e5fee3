package wal

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// confirmable returns the highest LSN that may be confirmed to Postgres. If checkpoints are enabled, it never exceeds the last one written.
func (s *session) confirmable() event.LSN {
	if s.outlet.DB.Store == nil {
		return s.inflight.Flushed()
	}
	if k := s.keeper.Load(); k != nil {
		return k.Confirmable()
	}
	return s.stream.Confirmed
}

// keepCheckpoints writes checkpoints until the function that it returns is called.
func (s *session) keepCheckpoints(ctx context.Context) (end func()) {
	k := s.keeper.Load()
	if k == nil {
		return func() {}
	}
	k.NextTick = s.ticks.keeper.Next
	writing, giveUp := context.WithCancel(context.WithoutCancel(ctx)) // let a write in progress finish, or its outcome would be unknown
	stop := s.output.Background(ctx, func(ctx context.Context) error {
		for {
			err := k.Run(ctx, writing)
			if !errors.Is(err, checkpoint.ErrUnanswered) || ctx.Err() != nil || s.txn() != nil {
				return err
			}
			s.outlet.DB.Log.Warn().Err(err).Msg("nothing is confirmed until " + s.outlet.DB.Store.Place() + " takes a checkpoint")
			if err := s.reopenStore(ctx, k); err != nil {
				return err
			}
		}
	})
	return func() {
		defer giveUp()
		defer time.AfterFunc(s.output.LastWriteTimeout(ctx, context.Cause(ctx)), giveUp).Stop()
		stop()
	}
}

// reopenStore reopens the checkpoint store, retrying until Kafka answers or ctx ends. Ending the session instead would cause duplicates after every
// Kafka outage.
func (s *session) reopenStore(ctx context.Context, k *checkpoint.Keeper) error {
	for ; ctx.Err() == nil; wait.For(ctx, time.Second) {
		err := s.holdsSlot(ctx) // if another instance now holds the slot, opening the checkpoint store would fence it
		if err == nil {
			var store checkpoint.Store
			if store, err = s.outlet.DB.Store.Acquire(ctx, s.stream.Server.SystemID); err == nil {
				s.output.Store.Close()
				s.output.Store = store // no lock needed: only this goroutine uses s.Store until the session has ended
				return k.Reopen(store)
			}
		}
		if errors.Is(err, replication.ErrStreamEnded) || ctx.Err() == nil && !s.outlet.Retries(err) {
			return err
		}
	}
	return nil
}

// observe offers a snapshot to the next checkpoints. The publication was intact after it, so the slot sends every row that it sees.
func (s *session) observe() {
	if k, slot := s.keeper.Load(), s.checked.Load(); k != nil && slot != nil {
		k.Observe(slot)
	}
}
