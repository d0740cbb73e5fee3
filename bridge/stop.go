package bridge

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/schema"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/replication"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// wouldRepeat reports whether the next session may hit err again at the same WAL position. If so, all earlier events must be published now, or they
// never will be. It is false for a broken connection, and when another instance has taken over the slot.
func wouldRepeat(err error) bool {
	class := classify(err).class
	return of[*replication.ServerError](err) || is(kafkasink.ErrTopicChanged, schema.ErrUnavailable)(err) || class != Retry && class != Standby
}

// errDrainTimeout ends a session that has been draining for drain_timeout.
var errDrainTimeout = errors.New("drain_timeout is over")

// drainWithin starts a timer that aborts the session after drain_timeout.
func (s *session) drainWithin(ctx context.Context) {
	timer := time.AfterFunc(s.db.DrainTimeout, func() { s.fail(errDrainTimeout) })
	context.AfterFunc(ctx, func() { timer.Stop() })
}

// lastWriteTimeout returns the timeout for a session's final writes to Kafka and Postgres. After a failure it is short, because Postgres may be
// waiting to shut down. An unpublishable event gets the full timeout, because its note must be stored for `walferry dlq show`.
func lastWriteTimeout(ctx context.Context, err error) time.Duration {
	if ctx.Err() != nil && !stuck(err) {
		return 500 * time.Millisecond
	}
	return 3 * time.Second
}

// confirm writes the session's final checkpoint and confirms its LSN. If the stream is intact, it waits until Postgres has stored that LSN.
func (s *session) confirm(ctx context.Context, err error) error {
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWriteTimeout(ctx, err))
	defer cancel()
	s.inflight.EndChunk() // count all acknowledged events as progress, or the next session would redeliver those before a failed one
	var confirmErr error
	if k := s.keeper.Load(); k != nil && !s.txnFailed() { // the next session aborts a failed Kafka transaction and republishes its events
		confirmErr = k.Last(last)
	}
	err = s.notePoison(last, err)
	timedOut := errors.Is(err, errDrainTimeout)
	if !s.draining.Load() && !timedOut && classify(err).class != Poison {
		_ = s.feedback.Final() // best effort: if it is lost, consumers get duplicates
		return err
	}
	toldErr := s.tellPostgres(last, err) // confirm to Postgres even if the final checkpoint was not written
	// Stopping inside a Postgres transaction causes duplicates only without checkpoints, which can cover part of a transaction.
	repeats := timedOut || s.inflight.Pending() > 0 || s.inflight.InTransaction() && s.keeper.Load() == nil
	if confirmErr = cmp.Or(confirmErr, toldErr); confirmErr != nil || repeats {
		will := "may be delivered a second time"
		if s.txn() != nil {
			will = "are delivered"
		}
		s.log.Warn().AnErr("cause", confirmErr).Stringer("confirmed_lsn", s.confirmable()).
			Int64("unacknowledged_events", s.inflight.Pending()).Bool("open_transaction", s.inflight.InTransaction()).
			Msg("events after the confirmed LSN " + will + " by the next session")
	}
	if timedOut {
		return nil
	}
	return err
}

// tellPostgres confirms the final LSN and waits until the slot shows it. After sending an ERROR, Postgres ignores standby status updates, so in that
// case the slot is advanced over SQL.
func (s *session) tellPostgres(ctx context.Context, err error) error {
	ignored := of[*replication.ServerError](err)
	if ignored && !catchup.AdvancesSafely(&s.stream.Server) {
		if s.keeper.Load() != nil {
			return nil // the next session skips what the checkpoint covers
		}
		return errors.New("this minor version of Postgres can damage a slot that is advanced over SQL")
	}
	if !ignored {
		if err := s.feedback.Final(); err != nil {
			return err
		}
	}
	return s.options.WithSQL(ctx, func(conn *pgx.Conn) error {
		if ignored {
			replication.AwaitFree(ctx, conn, s.db.Slot) // the walsender sends its ERROR before it releases the slot
		}
		for {
			slot, err := replication.ReadSlot(ctx, conn, s.db.Slot)
			switch {
			case err != nil:
				return err
			case ignored:
				return slot.Advance(ctx, conn, s.confirmable())
			case slot.ConfirmedFlush >= s.confirmable():
				return nil
			}
			if pause(ctx, 20*time.Millisecond); ctx.Err() != nil {
				return errors.New("confirmed_flush_lsn did not follow: " + slot.ConfirmedFlush.String())
			}
		}
	})
}
