package wal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// passedError reports that Postgres failed to send a transaction that the
// operator has already skipped. The next session starts after it.
type passedError struct{ at event.Position }

func (e *passedError) Error() string {
	return fmt.Sprintf("the transaction that commits at %s, which Postgres cannot send, is skipped", e.at.CommitLSN)
}

// after returns the lowest start LSN that skips the given event's transaction.
// A slot sends transactions that commit at or after the start LSN.
func after(at *event.Position) event.LSN { return at.CommitLSN + 1 }

// explainUnsendable converts err if it means that Postgres cannot send a change
// of the open transaction. The result is a *passedError if the operator has
// already skipped the transaction, and otherwise a *halt.TransactionError.
// Other errors are returned unchanged.
func explainUnsendable(err error, decoder *decode.Decoder, resumed replication.Progress) error {
	t, refused := Unsendable(decoder, err)
	switch {
	case !refused:
		return err
	case t.Next.CommitLSN == resumed.Commit:
		// An earlier session may have come further, but not to the end.
		t.Next.Index = max(t.Next.Index, resumed.Index)
	case resumed.Covers(t.Next.CommitLSN, t.Next.Index):
		return source.Restart(&passedError{t.Next})
	}
	return &halt.TransactionError{Transaction: t, Err: err}
}

// SkipTransaction moves the checkpoint past a transaction that Postgres cannot
// send from the given position onward. Earlier events are already published;
// the rescue callback publishes as much of the rest as it can. On failure, the
// only effect is what rescue has published. The slot must not be in use.
func (r *Runner) SkipTransaction(ctx context.Context, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	if _, err := halt.At(ctx, r.outlet.DB, at); err != nil {
		return err
	}
	for {
		err := r.skip(ctx, at, rescue)
		earlier, ok := errors.AsType[*passedError](err)
		if !ok {
			return err
		}
		// The stream failed at an earlier transaction that was also skipped;
		// retry from after it.
		r.passed = &earlier.at
		r.awaitFreeSlot(ctx)
	}
}

// skip makes one attempt at SkipTransaction, in a session that starts where the
// bridge would. It does not advance the slot's confirmed LSN.
func (r *Runner) skip(ctx context.Context, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s := r.begin(fail, nil)
	s.skips = true
	if err := s.open(ctx); err != nil {
		if s.outlet.Classify(err) == source.Standby {
			return hint.Errorf("a transaction is skipped while the bridge of its database has halted; stop what restarts it, or try again when it has halted",
				"slot %q is held by %s", s.outlet.DB.Database.Slot, s.outlet.Monitor.Record().Holder)
		}
		return err
	}
	defer s.stream.Close(ctx)
	defer s.startBackground(ctx)()
	defer context.AfterFunc(ctx, s.stream.Interrupt)()
	err := s.resume(ctx)
	defer s.output.CloseStore()
	if err != nil {
		return err
	}
	s.messages = s.stream // without a catch-up
	s.mode = &lookout{s.newAtLeastOnce(nil, 0), at}
	s.output.Prepare(s.wire.rules())
	err = s.pump(ctx, ctx)
	e, ok := errors.AsType[*halt.TransactionError](err)
	switch {
	case ctx.Err() != nil:
		return hint.Errorf("raise --timeout: the stream is read from where the slot stands", "event %s was not reached in slot %q: %v", at, s.outlet.DB.Database.Slot, context.Cause(ctx))
	case !ok || e.Next != at:
		return err
	}
	if err := rescue(ctx, e.Transaction); err != nil {
		return err
	}
	s.counter.totals.NoteUncounted()
	s.coverage.streak.Load().Skipped(e.XID) // rescue may not have found every row
	if err := s.coverage.followTables(ctx, false); err != nil {
		return err
	}
	err = s.checkpoints.keeper.Load().Pass(ctx, after(&at), replication.Transaction{Commit: at.CommitLSN, Time: e.Committed.UnixMicro()})
	// Postgres released the slot when the stream failed, so another instance
	// could take over.
	if errors.Is(err, checkpoint.ErrFenced) {
		return hint.Errorf("stop what restarts it, and run this again", "another walferry has taken over slot %q meanwhile", s.outlet.DB.Database.Slot)
	}
	return err
}

// skipLock is the advisory lock that `walferry dlq skip` has for slot $1.
const skipLock = "hashtextextended('walferry skip ' || $1, 0)"

var errSkipRuns = source.Restart(errors.New("`walferry dlq skip` runs: the transaction is not tried again meanwhile"))

// excludeSkip keeps a bridge from trying a transaction again while a command
// skips it. The slot cannot do that, because Postgres frees it at the error,
// and the bridge would then fence the command. conn lasts as long as the
// session, and skips says that this is the session of the command.
func (r *Runner) excludeSkip(ctx context.Context, conn *pgx.Conn, skips bool) error {
	slot := r.outlet.DB.Database.Slot
	if skips {
		pg.ForbidReuse(conn)
		_, err := conn.Exec(ctx, "/* walferry:skip */ select pg_advisory_lock_shared("+skipLock+")", slot)
		return err
	}
	if !r.metUnsendable {
		return nil
	}
	var free bool
	err := conn.QueryRow(ctx, "/* walferry:skip */ select pg_try_advisory_xact_lock("+skipLock+")", slot).Scan(&free)
	switch {
	case match.FunctionRefused(err): // then the command cannot run either
		return nil
	case err == nil && !free:
		return errSkipRuns
	}
	return err
}

// lookout is a mode that publishes nothing. SkipTransaction uses it to verify
// that Postgres still fails to send the change at the position.
type lookout struct {
	atLeastOnce
	at event.Position
}

func (d *lookout) receive(ctx context.Context) (*replication.Message, error) {
	m, err := d.stream.Receive()
	if err == nil && m.Keepalive() && m.WALEnd > d.at.CommitLSN {
		err = d.publish(ctx, nil, nil, time.Time{})
	}
	return m, err
}

func (d *lookout) publish(context.Context, sink.Sink, *decode.Event, time.Time) error {
	return hint.Errorf("start walferry; if it halts again, `walferry dlq show` says why",
		"the transaction of %s is not skipped: Postgres sends changes up to there that walferry has not passed", d.at)
}
