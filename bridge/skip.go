package bridge

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// TransactionError reports a transaction with a change that Postgres cannot send. The stream ends at that change, so the rest of the transaction
// never arrives.
type TransactionError struct {
	decode.Transaction // Transaction.Next is the position of the change that Postgres cannot send
	Err                error
}

func (e *TransactionError) Error() string {
	return fmt.Sprintf("transaction %d cannot be published from event %s on: %v", e.XID, e.Next, e.Err)
}

func (e *TransactionError) Unwrap() error { return e.Err }

// passedError reports that Postgres failed to send a transaction that the operator has already skipped. The next session starts after it.
type passedError struct{ at event.Position }

func (e *passedError) Error() string {
	return fmt.Sprintf("the transaction that commits at %s, which Postgres cannot send, is skipped", e.at.CommitLSN)
}

// after returns the lowest start LSN that skips the given event's transaction. A slot sends transactions that commit at or after the start LSN.
func after(at *event.Position) event.LSN { return at.CommitLSN + 1 }

// unsendable converts err if it means that Postgres cannot send a change of the open transaction. The result is a *passedError if the operator has
// already skipped the transaction, and otherwise a *TransactionError. Other errors are returned unchanged.
func (s *session) unsendable(err error) error {
	t, refused := wal.Unsendable(s.decoder, err)
	switch {
	case !refused:
		return err
	case s.resumed.Covers(t.Next.CommitLSN, t.Next.Index):
		return &passedError{t.Next}
	}
	return &TransactionError{t, err}
}

// SkipTransaction moves the checkpoint past a transaction that Postgres cannot send from the given position onward. Earlier events are already
// published; the rescue callback publishes as much of the rest as it can. On failure, the only effect is what rescue has published. The slot must not
// be in use.
func SkipTransaction(ctx context.Context, o wiring.Options, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	if _, err := readHalt(ctx, wiring.Open(o), at); err != nil {
		return err
	}
	b := New(Options{Options: o})
	for {
		err := b.skip(ctx, at, rescue)
		earlier, ok := errors.AsType[*passedError](err)
		if !ok {
			return err
		}
		b.passed = &earlier.at // the stream failed at an earlier transaction that was also skipped; retry from after it
		b.awaitFreeSlot(ctx)
	}
}

// skip makes one attempt at SkipTransaction, in a session that starts where the bridge would. It does not advance the slot's confirmed LSN.
func (b *Bridge) skip(ctx context.Context, at event.Position, rescue func(context.Context, decode.Transaction) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s := &session{Bridge: b, fail: fail}
	if err := s.open(ctx); err != nil {
		if classify(err).class == Standby {
			return hint.Errorf("a transaction is skipped while the bridge of its database has halted; stop what restarts it, or try again when it has halted",
				"slot %q is held by %s", s.db.Slot, s.Status().Holder)
		}
		return err
	}
	defer s.stream.Close(ctx)
	defer s.startBackground(ctx)()
	defer context.AfterFunc(ctx, s.stream.Interrupt)()
	err := s.resume(ctx)
	if s.store != nil {
		defer s.store.Close()
	}
	if err != nil {
		return err
	}
	s.out = &lookout{atLeastOnce{stream: s.stream}, at}
	err = s.pump(ctx, ctx)
	e, ok := errors.AsType[*TransactionError](err)
	switch {
	case ctx.Err() != nil:
		return hint.Errorf("raise --timeout: the stream is read from where the slot stands", "event %s was not reached in slot %q: %v", at, s.db.Slot, context.Cause(ctx))
	case !ok || e.Next != at:
		return err
	}
	if err := rescue(ctx, e.Transaction); err != nil {
		return err
	}
	s.streak.Load().Skipped(e.XID) // rescue may not have found every row
	if err := s.followTables(ctx, false); err != nil {
		return err
	}
	err = s.keeper.Load().Pass(ctx, after(&at), replication.Transaction{Commit: at.CommitLSN, Time: e.Committed.UnixMicro()})
	if errors.Is(err, checkpoint.ErrFenced) { // Postgres released the slot when the stream failed, so another instance could take over
		return hint.Errorf("stop what restarts it, and run this again", "another walferry has taken over slot %q meanwhile", s.db.Slot)
	}
	return err
}

// lookout is a mode that publishes nothing. SkipTransaction uses it to verify that Postgres still fails to send the change at the position.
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
