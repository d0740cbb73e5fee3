package wal

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery/halt"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/impl/source/catchup"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Runner publishes the events of a slot, in one session after another. Its fields survive a restart of the stream. It implements outlet.Runner.
type Runner struct {
	outlet *outlet.Outlet
	// notPolled fails with source.ErrStillPolled if polling has not handed the database over.
	notPolled func(context.Context, *pgx.Conn) error

	decode  decode.Config               // each session fills in the server's system identifier, table OIDs and timelines
	catchUp *catchup.Tracker            // nil with catch_up: off
	latest  atomic.Pointer[lastSession] // nil before the first session

	metUnsendable bool // a session has ended at a transaction that Postgres could not send

	sent       event.Position  // the last transaction whose events were handed to the sink, acknowledged or not
	passed     *event.Position // a transaction that the operator has skipped; the next session starts after it
	trustsSlot bool            // the next session ignores the checkpoint, because it belongs to another copy of the server
	walsender  string          // PID of the last session's walsender, which may briefly still hold the slot
	named      bool            // the patterns without a table have been logged
	sawUpdate  bool            // so has the warning about updated rows
	promoted   atomic.Bool     // a session has begun on a later timeline than its checkpoint, and the retention slot was not seen since
	replacing  atomic.Bool     // a session has dropped a lost retention slot, and a new one was not seen since
	lastCommit atomic.Int64    // commit time (Unix microseconds) of the last acknowledged transaction; session.tick resets it to 0
}

// NewRunner returns the runner of the slot of out's database. It connects to nothing.
func NewRunner(out *outlet.Outlet, checkNotPolled func(context.Context, *pgx.Conn) error) *Runner {
	r := &Runner{outlet: out, notPolled: checkNotPolled, decode: out.DB.Decoding(true)}
	if out.DB.Database.CatchesUp() {
		r.catchUp = &catchup.Tracker{Config: CatchUpConfig(out.DB.Settings)}
	}
	return r
}

// Run implements outlet.Runner.
func (r *Runner) Run(stop context.Context) (confirmed bool, err error) {
	ctx, fail := context.WithCancelCause(context.WithoutCancel(stop))
	defer fail(nil)
	stop, renew := context.WithCancel(stop)
	defer renew()
	defer func() { err = r.explainMissingTable(context.WithoutCancel(ctx), err) }()
	s := r.begin(fail, renew)
	s.output.LimitOpening(ctx)
	opening, cancel := context.WithTimeout(stop, outlet.OpenTimeout)
	defer cancel()
	if err := s.open(opening); err != nil {
		if errors.Is(err, replication.ErrNoSlot) {
			err = cmp.Or(r.missingSlot(opening), err)
		}
		if errors.Is(err, replication.ErrNoSlot) || match.Of[*hint.Error](err) {
			if former := s.runner.checkNotPolled(opening); errors.Is(former, source.ErrStillPolled) {
				err = former // that is why slot or publication is missing
			}
		}
		if s.outlet.Classify(err) == source.Standby {
			err = cmp.Or(r.standBy(opening), err)
		}
		return false, err
	}
	defer s.stream.Close(ctx)
	defer s.holdSlot()()
	defer s.output.CloseStore()
	r.outlet.Monitor.Confirmed.Store(uint64(s.stream.Confirmed)) // after a Postgres restart, this may be lower than the LSN we last confirmed
	err = s.run(ctx, stop)
	if passed, ok := errors.AsType[*passedError](err); ok {
		r.passed = &passed.at
	}
	r.metUnsendable = r.metUnsendable || match.Of[*halt.TransactionError](err)
	if at := s.inflight.Submitted().Last.Commit; at != 0 {
		r.sent = event.Position{Timeline: s.stream.Timelines.Current(), CommitLSN: at}
	}
	return r.outlet.Monitor.Confirmed.Load() > uint64(s.stream.Confirmed), err
}

// begin returns a session that has opened nothing yet.
func (r *Runner) begin(fail context.CancelCauseFunc, renew context.CancelFunc) *session {
	s := &session{runner: r, outlet: r.outlet, began: time.Now(), coverage: coverage{DB: &r.outlet.DB, fail: fail}}
	s.output = r.outlet.Begin(feed{s}, fail, renew)
	s.wire.outlet = s.output
	return s
}

// Sent implements outlet.Runner.
func (r *Runner) Sent() event.Position { return r.sent }

// AwaitChange implements outlet.Runner. An event in the WAL never changes.
func (*Runner) AwaitChange(context.Context, event.Position) bool { return false }

// CatchUp implements outlet.Runner.
func (r *Runner) CatchUp(leads bool) *monitor.CatchUp { return r.catchUp.Status(leads) }

// Succeed implements outlet.Runner. The walsender of the earlier one may still hold the slot.
func (r *Runner) Succeed(earlier outlet.Runner) {
	was, ok := earlier.(*Runner)
	if !ok {
		return
	}
	if last := was.latest.Load(); last != nil {
		r.latest.Store(&lastSession{pid: last.pid})
	}
	r.walsender = was.walsender
	r.promoted.Store(was.promoted.Load())
	r.replacing.Store(was.replacing.Load())
}

// awaitFreeSlot waits until no instance holds the slot, or ctx ends. It polls on one connection: each attempt to open the stream would
// cost the server two processes.
func (r *Runner) awaitFreeSlot(ctx context.Context) {
	_ = r.outlet.DB.WithSQL(ctx, func(conn *pgx.Conn) error { // if the connection fails, the next session reports it
		replication.AwaitFree(ctx, conn, r.outlet.DB.Database.Slot)
		return nil
	})
}
