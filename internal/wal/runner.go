package wal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// Runner publishes the events of a slot, in one session after another. Its
// fields survive a restart of the stream. It implements downstream.Runner.
type Runner struct {
	outlet *downstream.Outlet
	// notPolled fails with source.ErrStillPolled if polling has not handed the
	// database over.
	notPolled func(context.Context, *pgx.Conn) error

	// decode is completed by each session, with the server's system identifier,
	// the OIDs of the tables and the timelines.
	decode  decode.Config
	catchUp *catchup.Tracker            // nil with catch_up: off
	latest  atomic.Pointer[lastSession] // nil before the first session

	// metUnsendable is true once a session has ended at a transaction that
	// Postgres could not send.
	metUnsendable bool

	// sent is the last transaction whose events were handed to the sink,
	// whether they are acknowledged or not.
	sent event.Position
	// passed is a transaction that the operator has skipped. The next session
	// starts after it.
	passed *event.Position
	// held is not nil if the last session has ended only to get a new walsender,
	// and an open transaction has delayed its confirmation. The next session
	// starts there, or it would meet the same cause again.
	held *heldPosition
	// trustsSlot makes the next session ignore the checkpoint, because that
	// belongs to another copy of the server.
	trustsSlot bool
	// walsender is the process ID of the last session's walsender, which may
	// still hold the slot for a moment.
	walsender string
	// named is true once the patterns without a table have been logged.
	named bool
	// sawUpdate is true once the warning about updated rows has been logged.
	sawUpdate bool
	// promoted is true if a session has begun on a later timeline than its
	// checkpoint, and the retention slot was not seen since.
	promoted atomic.Bool
	// replacing is true if a session has dropped a lost retention slot, and a
	// new one was not seen since.
	replacing atomic.Bool
	// lastCommit is the commit time of the last acknowledged transaction, in
	// Unix microseconds. session.tick resets it to 0.
	lastCommit atomic.Int64
}

// heldPosition is the LSN that a session would have confirmed to its server.
type heldPosition struct {
	server   replication.Server
	lsn      event.LSN
	timeline uint32 // of lsn
}

// NewRunner returns the runner of the slot of out's database. It connects to
// nothing.
func NewRunner(out *downstream.Outlet, checkNotPolled func(context.Context, *pgx.Conn) error) *Runner {
	r := &Runner{outlet: out, notPolled: checkNotPolled, decode: out.DB.Decoding(true)}
	if out.DB.Database.CatchesUp() {
		r.catchUp = &catchup.Tracker{Config: CatchUpConfig(out.DB)}
	}
	return r
}

// Run implements downstream.Runner.
func (r *Runner) Run(stop context.Context) (confirmed bool, err error) {
	ctx, fail := context.WithCancelCause(context.WithoutCancel(stop))
	defer fail(nil)
	stop, renew := context.WithCancel(stop)
	defer renew()
	defer func() { err = r.explainMissingTable(context.WithoutCancel(ctx), err) }()
	s := r.begin(fail, renew)
	s.output.LimitOpening(ctx)
	opening, cancel := context.WithTimeout(stop, downstream.OpenTimeout)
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
	r.outlet.Leads.Store(true)
	defer s.stream.Close(ctx)
	defer func() { pg.Close(context.WithoutCancel(ctx), s.watch.Conn.PgConn()) }()
	defer r.showToGuard(s)()
	defer s.output.CloseStore()
	// After a Postgres restart, this may be lower than the LSN we last
	// confirmed.
	r.outlet.Monitor.Confirmed.Store(uint64(s.stream.Confirmed))
	err = s.run(ctx, stop)
	if passed, ok := errors.AsType[*passedError](err); ok {
		r.passed = &passed.at
	}
	replacesWalsender := s.endsLeg || match.Is(errRenamedSchema, errStaleWalsender)(err)
	if replacesWalsender && s.isHeld() {
		lsn := s.checkpoints.confirmable()
		r.held = &heldPosition{server: s.stream.Server, lsn: lsn, timeline: s.stream.Timelines.Of(lsn)}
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
	s.prefix.runner = r
	s.report.outlet = r.outlet
	return s
}

// Sent implements downstream.Runner.
func (r *Runner) Sent() event.Position { return r.sent }

// AwaitChange implements downstream.Runner. An event in the WAL never changes.
func (*Runner) AwaitChange(context.Context, event.Position) bool { return false }

// CatchUp implements downstream.Runner.
func (r *Runner) CatchUp(leads bool) *monitor.CatchUp { return r.catchUp.Status(leads) }

// Succeed implements downstream.Runner. After a reload, it takes over what the
// earlier Runner knows. The walsender of that one may still hold the slot.
func (r *Runner) Succeed(earlier downstream.Runner) {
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

// rowUpdated counts an UPDATE that has changed a published column, and logs the
// first one.
func (r *Runner) rowUpdated(table string) {
	r.outlet.Monitor.Updated.Inc()
	if !r.sawUpdate {
		r.sawUpdate = true
		r.outlet.DB.Log.Warn().Str("table", table).Msg("a published column was updated, but the event has the values of the INSERT: write each row complete, in one INSERT. " +
			"With the audit on, `walferry status` names the periods of such rows. Further updates are only counted, in walferry_updates_ignored_total")
	}
}

// missingSlot returns a *GapError if there is a checkpoint for a slot that does
// not exist: then the slot was dropped.
func (r *Runner) missingSlot(ctx context.Context) error {
	if r.outlet.DB.Store == nil {
		return nil
	}
	c, err := r.outlet.DB.ReadCheckpoint(ctx)
	if err != nil || c == nil {
		return err
	}
	mayHavePatroni := true
	err = r.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		// Patroni always names its cluster. The answer only shortens a message,
		// so an error does not matter.
		_ = conn.QueryRow(ctx, `/* walferry:cluster_name */ select pg_catalog.current_setting('cluster_name') <> '' as named`).Scan(&mayHavePatroni)
		server, err := replication.ReadServer(ctx, conn)
		return cmp.Or(err, c.OfCluster(r.outlet.DB.Database.Slot, server.SystemID))
	})
	if err != nil {
		return err
	}
	reason := "the slot does not exist any more: it was dropped, or this server never had it"
	if mayHavePatroni {
		reason += ". Patroni drops slots that it is not told of, and copies only its permanent ones to standbys (docs/guides/high-availability.md)"
	}
	return &replication.GapError{Slot: r.outlet.DB.Database.Slot, From: c.Pos, Reason: reason}
}

// checkNames fails if a table differs from an entry of outbox only by case or
// quotes. It warns once of patterns without a table.
func (r *Runner) checkNames(ctx context.Context, conn *pgx.Conn) error {
	unmatched, err := r.outlet.DB.Sources().CheckNames(ctx, conn)
	if len(unmatched) > 0 && !r.named {
		r.named = true
		r.outlet.DB.Log.Warn().Strs("patterns", unmatched).Msg("no table matches these patterns of outbox, so nothing is published for them until there is one")
	}
	return err
}

// checkNotPolled is for a slot without a checkpoint. It fails if the slot would
// take the place of polling, whose pending rows it does not have.
func (r *Runner) checkNotPolled(ctx context.Context) error {
	return r.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error { return r.notPolled(ctx, conn) })
}

// explainMissingTable returns err, or what has become of the table that err
// says is missing.
func (r *Runner) explainMissingTable(ctx context.Context, err error) error {
	if !errors.Is(err, replication.ErrNoTable) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
	defer cancel()
	if r.outlet.DB.Store != nil {
		values, found := r.outlet.DB.Store.Read(ctx)
		if found == nil {
			_, found = r.outlet.DB.Remember(values).RecallNow(ctx)
		}
		if match.Of[*hint.Error](found) {
			return found
		}
	}
	notMigrated := r.outlet.DB.PG.With(ctx, func(conn *pgx.Conn) error { return r.outlet.DB.CheckMigrated(ctx, conn) })
	if errors.Is(notMigrated, replication.ErrNoTable) {
		return notMigrated
	}
	return err
}

// ignore reports a message that looks like an event and is not published,
// unless ignore.prefixes has its prefix.
func (r *Runner) ignore(prefix string, cause monitor.IgnoreCause) {
	if !slices.ContainsFunc(r.outlet.DB.Database.Ignore.Prefixes, func(pattern string) bool { return decode.Match(pattern, prefix) }) {
		r.outlet.Monitor.Ignored(prefix, cause)
	}
}

// Own implements downstream.Runner. It tells the guard how far the session has
// come, and whether it waits for the broker or for the store.
func (r *Runner) Own(o flow.Own, status *monitor.Record) flow.Own {
	state := status.State
	s := r.latest.Load()
	if s == nil {
		return o
	}
	o.Walsender = s.pid
	if s.session == nil {
		return o
	}
	o.Session, o.Delivered, o.Reader = true, s.inflight.Flushed(), r.catchUp.Awaited()
	if !r.outlet.Monitor.IsBlocked() {
		o.Partial.After, o.Partial.Acknowledged = s.inflight.Partial()
	}
	if r.outlet.DB.Store == nil {
		o.Stored = s.inflight.Progress()
	}
	switch {
	case s.checkpoints.awaitsStore():
		o.Waits = flow.Store
		if time.Since(s.began) < storeMoment {
			o.Waits = s.failed
		}
	case state != monitor.Streaming && state != monitor.Draining, s.inflight.Pending() > 0:
		o.Waits = flow.Broker
	case status.WaitsFor == "standby":
		o.Waits = flow.Standby
		o.Why = status.Waits
	case status.WaitsFor == "postgres":
		o.Waits = flow.Postgres
		o.Why = status.Waits
	case o.Delivered > s.checkpoints.confirmable():
		o.Waits = flow.Store
	}
	return o
}

// lastSession is the last session that has held the slot.
type lastSession struct {
	*session        // nil once it has ended
	pid      string // of its walsender
	began    time.Time
	failed   flow.Side // Store or Broker, if the last session that has ended was waiting for it
}

// storeMoment is how long a healthy store may take to open. During that time,
// the guard is told what the previous session was waiting for.
const storeMoment = 2 * time.Second

// showToGuard makes Own report on a session that holds the slot, until end is
// called.
func (r *Runner) showToGuard(s *session) (end func()) {
	previous := cmp.Or(r.latest.Load(), &lastSession{})
	r.latest.Store(&lastSession{session: s, pid: s.stream.PID(), began: time.Now(), failed: previous.failed})
	r.outlet.Monitor.Update(func(record *monitor.Record) { record.Local.Turn = s.stream.PID() })
	// What the last session has acknowledged says nothing about the lag of this
	// one.
	r.lastCommit.Store(0)
	return func() {
		ended := &lastSession{pid: s.stream.PID()}
		switch {
		case s.checkpoints.awaitsStore():
			ended.failed = flow.Store
		case s.output.Sink == nil, s.inflight.Pending() > 0:
			ended.failed = flow.Broker
		}
		r.latest.Store(ended)
	}
}
