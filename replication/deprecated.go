package replication

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

// LSN is a position in the WAL.
//
// Deprecated: Use [event.LSN].
type LSN = event.LSN

// ErrStoodStill says that the process was paused for too long.
//
// Deprecated: Use [ErrPaused].
var ErrStoodStill = ErrPaused

// PreconditionError is an error with advice.
//
// Deprecated: bridge.Explain returns the advice for any error.
type PreconditionError = hint.Error

// Refuse returns a *PreconditionError.
//
// Deprecated: Use an error type of your own.
func Refuse(advice, format string, args ...any) error { return hint.Errorf(advice, format, args...) }

// Withheld returns err without the data that it may quote.
//
// Deprecated: Use [Redact].
func Withheld(err *pgconn.PgError) *pgconn.PgError { return Redact(err) }

// HasSlot reports whether a slot exists.
//
// Deprecated: Use [ReadSlot] and [ErrNoSlot].
func HasSlot(ctx context.Context, conn *pgx.Conn, name string) (bool, error) {
	_, err := ReadSlot(ctx, conn, name)
	if errors.Is(err, ErrNoSlot) {
		return false, nil
	}
	return err == nil, err
}

// Holder describes the client that holds a slot.
//
// Deprecated: Use [ReadSlot] and Slot.Holder.
func Holder(ctx context.Context, conn *pgx.Conn, slot string) string {
	s, err := ReadSlot(ctx, conn, slot)
	if err != nil {
		return "unknown"
	}
	return s.Holder
}

// Retention is a slot that keeps WAL for replays.
//
// Deprecated: Use [Slot].
type Retention struct{ Slot }

// ReadRetention reads a slot that keeps WAL for replays.
//
// Deprecated: Use [ReadSlot].
func ReadRetention(ctx context.Context, conn *pgx.Conn, name string) (*Retention, error) {
	s, err := ReadSlot(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	return &Retention{*s}, nil
}

// Copy opens a temporary copy of a slot.
//
// Deprecated: Use [Open] with Config.Copy.
func Copy(ctx context.Context, cfg Config, sql *pgx.Conn, name string) (*Stream, error) {
	if name == "" { // Open would stream from the slot itself
		return nil, errors.New("the copy of a slot needs a name")
	}
	cfg.Copy = name
	return Open(ctx, cfg, sql)
}

// Paced returns a dialer whose connections pace their reads.
//
// Deprecated: Use [PaceReads].
func Paced(dial pgconn.DialFunc, buffer int, patience func() time.Duration) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return PaceReads(conn, buffer, patience), nil
	}
}

// Successor creates a slot.
//
// Deprecated: Use [SlotCreator].
type Successor = SlotCreator

// Succeed connects in order to create a slot.
//
// Deprecated: Use [NewSlotCreator].
func Succeed(ctx context.Context, cfg *pgx.ConnConfig, server Server) (*SlotCreator, error) {
	return NewSlotCreator(ctx, cfg, server)
}

// Become makes the slot permanent.
//
// Deprecated: Use [SlotCreator.Persist].
func (s *SlotCreator) Become(ctx context.Context, slot string) error { return s.Persist(ctx, slot) }

// Ahead returns the progress after all events that were added.
//
// Deprecated: Use [Inflight.Submitted].
func (f *Inflight) Ahead() Progress { return f.Submitted() }

// EndRun ends the current chunk.
//
// Deprecated: Use [Inflight.EndChunk].
func (f *Inflight) EndRun() { f.EndChunk() }

// Idle notes a keepalive.
//
// Deprecated: Use [Inflight.Keepalive].
func (f *Inflight) Idle(walEnd event.LSN) { f.Keepalive(walEnd) }

// Open reports whether a transaction has begun and not committed.
//
// Deprecated: Use [Inflight.InTransaction].
func (f *Inflight) Open() bool { return f.InTransaction() }

// Begin notes the commit time of the transaction that is being read.
//
// Deprecated: Use [Stream.SetCommitTime].
func (s *Stream) Begin(commit time.Time) { s.SetCommitTime(commit) }

// Ending returns why the stream ends.
//
// Deprecated: Use [Stream.TerminalError].
func (s *Stream) Ending() error { return s.TerminalError() }

// Holds checks that the stream still has its slot.
//
// Deprecated: Use [Stream.CheckSlotHeld].
func (s *Stream) Holds(ctx context.Context, sql *pgx.Conn) error { return s.CheckSlotHeld(ctx, sql) }

// Patience returns how long a read may be delayed.
//
// Deprecated: Use [Stream.MaxReadDelay].
func (s *Stream) Patience() time.Duration { return s.MaxReadDelay() }

// Began returns the LSN at which a timeline of this history began.
//
// Deprecated: Use [Timelines.Bounds].
func (t Timelines) Began(id uint32) event.LSN {
	began, _, _ := t.Bounds(id)
	return began
}

// End returns the LSN at which a timeline ended, and whether it is in this history.
//
// Deprecated: Use [Timelines.Bounds].
func (t Timelines) End(id uint32) (event.LSN, bool) {
	_, end, ok := t.Bounds(id)
	return end, ok
}

// OlderThanPublication is advice for a slot that cannot decode WAL from before its publication existed.
//
// Deprecated: walferry's errors name `walferry repair` instead, which first publishes what the slot can still send.
const OlderThanPublication = "A slot that is older than its publication cannot be used: drop it with pg_drop_replication_slot. Then `walferry recover` publishes the rows of the outbox tables and creates a new slot"
