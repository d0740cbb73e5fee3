package wal

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/coalesce"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// session is one connection to the slot, from START_REPLICATION to the first
// error or the stop. It repairs nothing: after an error it is discarded, and
// the next session resumes from the slot and its checkpoint.
//
// This file has what a session does while it streams. The phases before and
// after that are in session_open.go, session_resume.go and session_stop.go.
type session struct {
	// These two outlive the session. Whatever the next session of this process
	// must know is kept in one of them.
	runner *Runner            // what concerns the slot
	outlet *downstream.Outlet // what each source has, such as the configuration and the monitor

	began time.Time
	skips bool // it belongs to `walferry dlq skip`
	// stop is that of pump. It also ends the wait for a COMMIT.
	stop context.Context

	// The path of an event, in its order.
	conn        *coalesce.Conn // of the stream
	stream      *replication.Stream
	messages    messageSource // the stream, or the readers of a catch-up
	decoder     *decode.Decoder
	prefix      formerPrefix
	wire        wireCopy            // the event's bytes, in case it becomes a dead letter
	output      *downstream.Session // the store, the sink and the Publisher
	counter     counter             // adds the event to the totals of the audit
	mode        mode                // at least once, or exactly once
	inflight    *replication.Inflight
	checkpoints *checkpoints
	feedback    *replication.Feedback

	// The checks beside that path.
	watch    *replication.Watch
	report   slotReport
	coverage coverage
	ticks    ticks

	// resumed is what earlier sessions have published. If Postgres sends it
	// again, it is skipped.
	resumed replication.Progress
	// doubt.Doubt is not zero until the checkpoint is proven to belong to this
	// server. See prove.
	doubt checkpoint.Resume

	// orphanSeen has a value if the Watch has seen a retention slot, although
	// retain is not set.
	orphanSeen chan struct{}
	// index has earlier checkpoints, which tell the retention slot how old an
	// LSN is.
	index timeIndex
	// lastSent is the latest commit time of an event that was not ignored, in
	// Unix microseconds.
	lastSent atomic.Int64
	// confirmedAtPoll is what had been confirmed at the last poll of the slot.
	confirmedAtPoll event.LSN
	// endsLeg is true if the session ends because a leg of a catch-up is over.
	endsLeg bool
	// draining is true once the session only waits for its last
	// acknowledgements.
	draining atomic.Bool
	// disconnected is true while the Watch has no connection. The server may
	// then be shutting down.
	disconnected atomic.Bool
}

// run publishes events until stop is done or something fails.
//
// Feedback and the Watch start before the broker is contacted, so that Postgres
// never waits for the broker. They stop after the sink is closed, and before
// the last LSN is confirmed.
func (s *session) run(ctx, stop context.Context) error {
	end := s.startBackground(ctx)
	defer context.AfterFunc(ctx, s.stream.Interrupt)()
	defer context.AfterFunc(stop, s.stream.Interrupt)()
	defer context.AfterFunc(stop, func() { s.output.DrainWithin(ctx) })()

	err := s.publish(ctx, stop)
	end()
	return s.confirm(ctx, err)
}

// startBackground starts the goroutines that confirm LSNs to Postgres and
// monitor the slot. They run until end is called.
func (s *session) startBackground(ctx context.Context) (end func()) {
	return s.output.Background(ctx, s.feedback.Run, s.watch.Run)
}

// publish opens the sink and runs the Loop. After a stop request, or an error
// that the next session may hit again, it waits for outstanding
// acknowledgements.
func (s *session) publish(ctx, stop context.Context) error {
	opening, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(stop, cancel)()
	closeMessages := s.openMessages(ctx, stop)
	err := s.openDelivery(opening)
	if err == nil {
		defer s.output.CloseSink()
	}
	if err := s.output.EndOpening(ctx, stop, err); err != nil {
		return err
	}
	s.wire.keeps = s.output.MakesLetters()
	s.output.Prepare(s.wire.rules())
	s.outlet.Streamed = true
	defer s.checkpoints.keep(ctx, &s.ticks.keeper, s.txn() != nil)()
	defer s.output.Watch(ctx, retention{s.runner, s}.run)()
	s.outlet.Monitor.Enter(monitor.Streaming)
	s.outlet.DB.Log.Info().Stringer("confirmed_lsn", s.stream.Start).Str("system_id", s.stream.Server.SystemID).
		Int("server_version", s.stream.Server.Version).Msg("streaming")

	err = s.pump(ctx, stop)
	closeMessages()
	if ctx.Err() != nil {
		return context.Cause(ctx) // the cancellation cause is more informative than the error from pump
	}
	switch {
	case errors.Is(err, catchup.ErrOver): // the next session follows at once, so the state stays
		err = nil
		s.endsLeg = true
	case err != nil && !s.drainsAfter(err):
		return err
	default:
		s.outlet.Monitor.Enter(monitor.Draining)
	}
	s.draining.Store(true)
	s.ticks.wake()
	if err != nil {
		// This starts drain_timeout. Without an error, a stop request does.
		s.output.DrainWithin(ctx)
	}
	if drained := s.mode.drain(ctx); err == nil && drained != nil {
		err = cmp.Or(context.Cause(ctx), drained)
	}
	return err // even if err is not nil, the events before the failure have been drained
}

// drainsAfter reports whether the events before an error are still delivered.
// That is needed if the next session may fail at the same place, and possible
// unless the sink has failed.
func (s *session) drainsAfter(err error) bool {
	return WouldRepeat(err, s.outlet.Classify(err)) && s.output.Sink.Failed() == nil
}

// pump reads the stream, and publishes its events. It returns nil once stop is
// done and no transaction is open. Other goroutines do the rest: the sink
// acknowledges an event, the Keeper writes a checkpoint, and Feedback confirms
// that to Postgres.
func (s *session) pump(ctx, stop context.Context) error {
	defer s.mode.end()
	s.stop = stop
	loop := Loop{Stream: s.stream, Decoder: s.decoder, Inflight: s.inflight, Receive: s.receive}
	err := loop.Run(ctx, stop, s)
	return explainUnsendable(err, s.decoder, s.resumed)
}

// Reached implements Handler.
func (s *session) Reached(next replication.Transaction) error {
	s.prove(next)
	return nil
}

// Event implements Handler.
func (s *session) Event(ctx context.Context, m *replication.Message, ev *decode.Event, broken error) error {
	switch {
	case s.skipPublished(&ev.Position):
		return nil
	case s.prefix.isOff && ev.Layout.Table == "":
		return s.prefix.skip(ev.Position)
	}
	if !s.stream.Commits.Visible(ev.XID, ev.Position.CommitLSN) {
		if err := s.awaitCommit(ctx, ev); err != nil {
			return err
		}
	}
	s.wire.message = m
	state, err := s.output.Publisher.Publish(ctx, &publish.Item{Event: ev, At: m.At, Broken: broken})
	if committed := ev.Committed.UnixMicro(); state != delivery.Ignored && committed > s.lastSent.Load() {
		s.lastSent.Store(committed)
	}
	return err
}

// awaitCommit waits until other sessions can see the transaction of ev. At a
// stop, it leaves that transaction to the next session.
func (s *session) awaitCommit(ctx context.Context, ev *decode.Event) error {
	err := s.mode.hold(func(idle func() time.Time) error {
		return s.stream.Commits.Await(ctx, s.stop, ev.XID, ev.Position.CommitLSN, idle)
	})
	switch {
	case errors.Is(err, replication.ErrInterrupted):
		s.inflight.Abandon()
		return ErrEnd
	case errors.Is(err, replication.ErrServerShutdown): // earlier events still get their shutdown_grace
		s.output.DrainWithin(ctx)
		return cmp.Or(s.mode.awaitAcks(ctx), err)
	}
	return err
}

// skipPublished reports whether an earlier session has already published the
// event at p, or its dead letter. If so, it counts the event as skipped.
func (s *session) skipPublished(p *event.Position) bool {
	if !s.resumed.Covers(p.CommitLSN, p.Index) {
		if !halt.Moved(&s.output.Poison, p) {
			return false
		}
		s.counter.totals.NoteUncounted()
	}
	s.outlet.Monitor.Skipped.Inc()
	return true
}

// Committed implements Handler.
func (*session) Committed(event.LSN) error { return nil }

// Ignored implements Handler.
func (s *session) Ignored() {
	if s.prefix.isOff {
		s.runner.ignore(config.FormerPrefix, notTransactional)
	} else {
		s.outlet.Monitor.Ignored("", notTransactional)
	}
}

// receive returns the next message, and wakes the loops that look for progress.
// It does so even for a keepalive, which may be progress, or ask for a reply.
func (s *session) receive(ctx context.Context) (*replication.Message, error) {
	m, err := s.mode.receive(ctx)
	s.ticks.wake()
	return m, err
}

// txn returns the session's exactly-once delivery, or nil with at-least-once.
func (s *session) txn() *exactlyOnce {
	txn, _ := s.mode.(*exactlyOnce)
	return txn
}

// txnFailed reports whether an event in the open Kafka transaction has failed,
// so that the transaction cannot be committed.
func (s *session) txnFailed() bool { return s.txn() != nil && s.txn().kafka.Failed() != nil }

// The methods below are called by the other goroutines of the session.

// tick updates status and metrics. Feedback calls it ten times a second.
func (s *session) tick(confirmed event.LSN) {
	s.outlet.Monitor.Confirmed.Store(uint64(confirmed))
	// Even in a backlog, there may briefly be no event in flight. Then the lag
	// is measured from the last acknowledged transaction.
	pending := s.inflight.Pending()
	oldest := cmp.Or(s.inflight.Oldest(), s.runner.lastCommit.Swap(0))
	// Until the session streams, it may still find a gap.
	checked := s.outlet.Monitor.InFlight(pending, oldest) == monitor.Streaming
	if !checked || s.isBusy() {
		s.ticks.wake()
	}
	if until := s.outlet.Until; until != 0 && replication.Reached(s.checkpoints.confirmable(), until) && checked {
		s.outlet.Finish()
	}
}

// checkpointWritten is called after checkpoint c has been written, and updates
// the status.
func (s *session) checkpointWritten(c *checkpoint.Checkpoint) {
	s.ticks.feedback.Wake()
	s.coverage.replaceStaleWalsender(c)
	s.index.add(c)
	if s.checkpoints.started() && c.Progress() != s.resumed {
		s.outlet.Progressed()
	}
	s.outlet.Monitor.Update(func(r *monitor.Record) {
		r.Checkpoint = c.Pos.String()
		r.Checkpointed = c.Time
		r.Stored = c.Progress()
	})
}

// transactionAcknowledged is called when all events of a transaction are
// acknowledged.
func (s *session) transactionAcknowledged(commit time.Time) {
	s.runner.lastCommit.Store(commit.UnixMicro())
	if onlyIgnored := commit.UnixMicro() > s.lastSent.Load(); onlyIgnored {
		return
	}
	// Clamp at 0: the clock skew between Postgres and this host may exceed the
	// latency.
	s.outlet.Monitor.CommitToAck.Observe(max(0, s.output.Sink.LastAck().Sub(commit).Seconds()))
}

// hurries reports whether to write checkpoints without delay: the session is
// draining, Options.Until is reached, or Postgres may be shutting down.
func (s *session) hurries() bool {
	until := s.outlet.Until
	if s.draining.Load() || s.disconnected.Load() {
		return true
	}
	return until != 0 && replication.Reached(s.inflight.Flushed(), until)
}

// isBusy reports whether the loops have work although no message arrives.
func (s *session) isBusy() bool {
	// Idle ticks are too coarse for it.
	shortInterval := (s.outlet.DB.Store != nil || s.outlet.DB.Sidecar != "") && s.outlet.DB.Checkpoint.Interval < time.Second
	return s.inflight.Pending() > 0 || s.hurries() || shortInterval
}

// slotPolled is called by the Watch with the slot's state after each poll.
func (s *session) slotPolled(slot *replication.Slot) {
	slot.Accept(s.checkpoints.confirmable())
	s.report.update(slot, s.feedback.Silent())
	if s.runner.catchUp != nil {
		s.followCatchUp(slot)
	}
}

// followCatchUp ends the session if its walsender was terminated during a
// catch-up. Such a walsender holds the slot until its error is read, and takes
// no confirmation meanwhile.
func (s *session) followCatchUp(slot *replication.Slot) {
	s.runner.catchUp.SeeSlot(slot)
	ignoresConfirmations := slot.ConfirmedFlush < s.confirmedAtPoll
	if ignoresConfirmations && s.runner.catchUp.Status(true).Readers > 0 {
		s.outlet.DB.Log.Warn().Str("pid", slot.ActivePID).Msg("the walsender takes no confirmations: the catch-up continues with a new one")
		s.output.Renew()
	}
	s.confirmedAtPoll = event.LSN(s.outlet.Monitor.Confirmed.Load())
}

// publicationChecked is called by the Watch with the result of each check of
// the slot and the publication.
func (s *session) publicationChecked(err error) {
	if err == nil {
		s.report.noteChecked()
		s.checkpoints.observe(s.report.checked.Load())
		if w := s.coverage.schemas; w != nil {
			w.replaceWalsender(&s.report.latest)
		}
	}
	s.report.warnIfOverdue(err)
}

// watchConnected is called by the Watch when it loses its connection, and when
// it has a new one.
func (s *session) watchConnected(yes bool) {
	s.disconnected.Store(!yes)
	s.ticks.wake()
}

// ticks pace the two loops of a session that look for progress: Feedback and
// the Keeper. They slow down while nothing happens, so code that gives them
// work calls wake.
type ticks struct{ feedback, keeper wait.Ticker }

func (t *ticks) wake() {
	t.feedback.Wake()
	t.keeper.Wake()
}
