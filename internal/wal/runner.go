package wal

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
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

// RecordLostWAL stores the range of published events that a promotion has discarded, if there is one. Call it before
// the checkpoint in store is replaced, because only that checkpoint shows the range.
func RecordLostWAL(ctx context.Context, db database.DB, store checkpoint.Store, server checkpoint.ServerState) error {
	c, err := checkpoint.Parse(store.Values()[db.CheckpointKey()])
	if err != nil {
		return nil //nolint:nilerr // without a checkpoint, nothing is known to be published
	}
	server.Start = 0                               // a slot that is ahead of the checkpoint would hide the range
	resume, _ := state.Resume(db.Store, c, server) // the caller deals with a gap
	lost := resume.LostWAL
	if !mayHaveHadEvents(db, store.Values(), c, server.Sent, lost) {
		return nil
	}
	found := state.LostWAL{SystemID: c.SystemID, Timeline: c.Timeline, From: lost.From, To: lost.To}
	return addLostWAL(db, store.Values(), found, func(key string, value []byte) error { return store.Write(ctx, state.Values{key: value}) })
}

// mayHaveHadEvents reports whether events of a lost range, which may be empty, can have been published. sent is that of
// checkpoint.ServerState.
func mayHaveHadEvents(db database.DB, values state.Values, c *checkpoint.Checkpoint, sent event.LSN, lost checkpoint.Range) bool {
	return lost != (checkpoint.Range{}) && max(sent, lastPublished(db, values, c)) >= lost.From
}

// lastPublished returns an upper limit for the commit LSNs of the events that the store knows to be published on c's timeline.
func lastPublished(db database.DB, values state.Values, c *checkpoint.Checkpoint) event.LSN {
	last := c.Progress().Last.Commit // the highest LSN if it is not known
	if store, ok := db.Store.(state.Copied); ok {
		if copied, _, _ := store.Copy(); copied != nil && copied.Timeline == c.Timeline { // state.Resume reports an error
			last = max(last, copied.Progress().Last.Commit)
		}
	}
	repaired, ok := state.RepairedIn(values, db.CheckpointKey())
	repairedOnTimeline := ok && repaired.SystemID == c.SystemID && repaired.Timeline == c.Timeline
	if repairedOnTimeline {
		last = max(last, repaired.LSN)
	}
	return last
}

func addLostWAL(db database.DB, values state.Values, found state.LostWAL, put func(key string, value []byte) error) error {
	found.Found = time.Now().UTC()
	stored := state.LostRangesIn(values, db.CheckpointKey())
	all := stored.With(found)
	if slices.Equal(all, stored) {
		return nil
	}
	value, err := json.Marshal(all)
	if err == nil {
		err = put(state.LostWALKey.Of(db.CheckpointKey()), value)
	}
	if err != nil {
		return fmt.Errorf("record the WAL that a promotion has discarded: %w", err)
	}
	return nil
}

func logLostWAL(db database.DB, lost checkpoint.Range, timeline uint32) {
	db.Log.Warn().Stringer("from", lost.From).Stringer("to", lost.To).Uint32("timeline", timeline).
		Msg("events in this LSN range were published, but the new primary does not have their WAL: they may not exist in the database")
}

// reportSentAndLost is for a former leader that does not get the slot after a promotion. It alone knows what it has sent
// after the last checkpoint. If the state is in the same database, the promotion has set that checkpoint back too.
func (r *Runner) reportSentAndLost(ctx context.Context, conn *pgx.Conn, openErr error) error {
	db := r.outlet.DB
	slotIsGone := errors.Is(openErr, replication.ErrNoSlot) || IsLost(openErr)
	lacksSlot := slotIsGone || r.outlet.Classify(openErr) == source.Standby
	mayKnowMore := r.sent.CommitLSN != 0 && !db.ExactlyOnce && db.Store != nil
	if !lacksSlot || !mayKnowMore {
		return nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.Timeline <= r.sent.Timeline {
		return err
	}
	timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
	if err != nil {
		return err
	}
	c, values, err := db.ReadCheckpoints(ctx)
	if err != nil || c == nil || c.SystemID != server.SystemID {
		return err
	}
	if _, end, ok := timelines.Bounds(r.sent.Timeline); ok && r.sent.CommitLSN >= end {
		logLostWAL(db, checkpoint.Range{From: end, To: r.sent.CommitLSN}, server.Timeline)
		found := state.LostWAL{SystemID: server.SystemID, Timeline: r.sent.Timeline, From: end, To: r.sent.CommitLSN}
		if err := addLostWAL(db, values, found, func(key string, value []byte) error { return state.Put(ctx, db.Store, key, value) }); err != nil {
			return err
		}
	}
	r.sent = event.Position{}
	return nil
}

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

// awaitAdvance waits until the retention slot is due again: after Options.RetainEvery, or as soon as the WAL has left a step. It returns the
// step for the next call. So sizeLimit is applied whenever it moves, and its steps need no further disk space.
func (r *Runner) awaitAdvance(ctx context.Context, step event.LSN) event.LSN {
	ctx, cancel := context.WithTimeout(ctx, r.outlet.RetainEvery)
	defer cancel()
	for ctx.Err() == nil && r.watchedStep() <= step {
		wait.Tick(ctx, time.Second)
	}
	return r.watchedStep()
}

// watchedStep returns the step of the end of WAL that the Watcher has seen last.
func (r *Runner) watchedStep() event.LSN {
	end := cmp.Or(r.outlet.Monitor.Watcher.Report(), &flow.Report{}).ServerLSN
	return stepOf(r.outlet.DB.Database.RetainLimits(), end)
}

// Maintain implements downstream.Runner. It applies retain.max_bytes while no session streams, until ctx ends. Otherwise a pause,
// a halt or an outage would add its backlog to the WAL that is kept for replays.
//
// It leaves a lost slot to the next session, because no instance leads now. The slot of the events stands still, so its copy begins no later then.
// It also leaves an orphan alone: that adds a fixed amount to the backlog, and the next leader may have larger limits.
func (r *Runner) Maintain(ctx context.Context) error {
	if r.outlet.DB.Database.RetentionSlot() == "" || r.outlet.DB.Database.Retain.MaxBytes == 0 {
		return nil
	}
	for step := r.awaitAdvance(ctx, r.watchedStep()); ctx.Err() == nil; step = r.awaitAdvance(ctx, step) {
		if state := r.outlet.Monitor.Record().State; state == monitor.Streaming || state == monitor.Draining || state == monitor.OnStandby {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, advanceTimeout)
		if err := r.outlet.DB.PG.With(limited, func(conn *pgx.Conn) error { return r.advanceToSize(limited, conn) }); err != nil {
			r.outlet.DB.Log.Debug().Err(err).Msg("the retention slot could not be advanced")
		}
		cancel()
	}
	return nil
}

// advanceToSize advances the retention slot as far as retain.max_bytes requires, but not past the slot of the events.
func (r *Runner) advanceToSize(ctx context.Context, conn *pgx.Conn) error {
	events, err := replication.ReadSlot(ctx, conn, r.outlet.DB.Database.Slot)
	if err != nil {
		return err
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	slot, err := replication.ReadSlot(ctx, conn, r.outlet.DB.Database.RetentionSlot())
	if err != nil {
		return err
	}
	to := min(sizeLimit(r.outlet.DB.Database.Retain, slot.ServerLSN), events.ConfirmedFlush)
	if err := cmp.Or(events.Check(server.Database), slot.Check(server.Database)); err != nil || !freesWAL(slot, events, to) {
		return err
	}
	return FreeBefore(ctx, conn, &server, slot, r.outlet.DB.Database.Publication, to)
}

// A file without a store has its checkpoint in database.DB.Sidecar. That only shows a gap, and
// limits a repair. A session skips nothing by it, because it does not name its slot.

// checkSidecar looks for a gap before the slot is taken. So an instance never holds a slot that it
// will not continue, which followLeader relies on.
func (r *Runner) checkSidecar(ctx context.Context, conn *pgx.Conn) error {
	db := &r.outlet.DB
	if db.Sidecar == "" {
		return nil
	}
	slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		return err
	}
	if slot != nil && r.outlet.AcceptsGap {
		return nil
	}
	return db.CheckSidecar(ctx, conn, slot)
}

// followLeader removes the checkpoint once another walferry has confirmed more. That instance has
// another disk, or is an earlier version, so the checkpoint would look like a gap at a takeover.
// It returns when the checkpoint is gone, the slot is free, or ctx ends.
func (r *Runner) followLeader(ctx context.Context, conn *pgx.Conn) error {
	db := &r.outlet.DB
	var holder string
	var isWalferry bool
	for ; ctx.Err() == nil; wait.For(ctx, 250*time.Millisecond) {
		slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
		if err != nil {
			return err
		}
		if slot.Active && slot.ActivePID != holder {
			holder = slot.ActivePID
			if isWalferry, err = streamsForWalferry(ctx, conn, holder); err != nil {
				return err
			}
		}
		c, err := db.Sidecar.Read()
		switch {
		case err != nil || c == nil:
			return err
		case isWalferry && slot.ConfirmedFlush > c.Pos:
			return db.Sidecar.Remove()
		case !slot.Active:
			return nil
		}
	}
	return nil
}
