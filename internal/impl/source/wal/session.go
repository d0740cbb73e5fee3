package wal

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/impl/source/catchup"
	"github.com/walferry/walferry/internal/lib/coalesce"
	"github.com/walferry/walferry/replication"
)

// session is one connection to the slot, from START_REPLICATION to the first error or the stop. It repairs nothing: after an error it is
// discarded, and the next session resumes from the slot and its checkpoint.
type session struct {
	// These two outlive the session. Whatever the next session of this process must know is kept in one of them.
	runner *Runner        // what concerns the slot
	outlet *outlet.Outlet // what each source has: the configuration, the monitor, and the decisions of people

	// All other fields are discarded with the session.
	began time.Time
	skips bool // it belongs to `walferry dlq skip`

	// The path of an event, in its order.
	conn     *coalesce.Conn // of the stream
	stream   *replication.Stream
	messages messageSource // the stream, or the readers that take its place during a catch-up
	decoder  *decode.Decoder
	wire     wireCopy        // the bytes of the present event, in case it becomes a dead letter
	output   *outlet.Session // the store, the sink and the Publisher
	counter  counter         // adds the event to the totals of the audit
	mode     mode            // at least once, or exactly once
	inflight *replication.Inflight
	keeper   atomic.Pointer[checkpoint.Keeper] // nil if checkpoints are disabled
	feedback *replication.Feedback

	// The checks beside that path.
	watch    *replication.Watch
	checked  atomic.Pointer[replication.Slot] // the slot's state before the last successful check of the publication
	coverage coverage
	ticks    ticks

	doubt   checkpoint.Resume    // doubt.Doubt is non-zero until the checkpoint is proven to belong to this server
	resumed replication.Progress // what earlier sessions have published: if Postgres sends it again, it is skipped

	noPrefix   bool // no logical message is published
	asksPrefix bool // it is not known whether messages with the former prefix are events

	index    timeIndex
	lastSent atomic.Int64 // the latest commit time (Unix microseconds) of an event that was not ignored

	draining     atomic.Bool      // the session receives nothing more, and waits for the last acknowledgements
	disconnected atomic.Bool      // the monitoring SQL connection is down: the server may be shutting down
	slot         replication.Slot // the slot's state at the last call of updateSlot
	told         event.LSN        // what was confirmed at the last poll of the slot
	lastCheck    time.Time        // when slot and publication were last checked successfully
}

// pump runs the Loop with the session as its Handler. It uses one goroutine, and returns nil once stop is done and no transaction is open.
// Other goroutines do the rest: the sink acknowledges the event, the Keeper writes a checkpoint, and Feedback confirms it to Postgres.
func (s *session) pump(ctx, stop context.Context) error {
	defer s.mode.end()
	return s.unsendable(Loop{Stream: s.stream, Decoder: s.decoder, Inflight: s.inflight, Receive: s.receive}.Run(ctx, stop, s))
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
	case s.noPrefix && ev.Layout.Table == "":
		return s.unconfigured(ev.Position)
	}
	s.wire.message = m
	state, err := s.output.Publisher.Publish(ctx, &publish.Item{Event: ev, At: m.At, Broken: broken})
	if committed := ev.Committed.UnixMicro(); state != delivery.Ignored && committed > s.lastSent.Load() {
		s.lastSent.Store(committed)
	}
	return err
}

// Committed implements Handler.
func (*session) Committed(event.LSN) error { return nil }

// Ignored implements Handler.
func (s *session) Ignored() {
	if s.noPrefix {
		s.runner.ignore(config.FormerPrefix, notTransactional)
	} else {
		s.outlet.Monitor.Ignored("", notTransactional)
	}
}

// run publishes events until stop is done or something fails. The Feedback goroutine (the stream's only writer) and the Watch goroutine start before
// Kafka is contacted, so Postgres never waits for Kafka. They stop after the sink closes and before the final standby status update.
func (s *session) run(ctx, stop context.Context) error {
	end := s.startBackground(ctx)
	defer context.AfterFunc(ctx, s.stream.Interrupt)()
	defer context.AfterFunc(stop, s.stream.Interrupt)()
	defer context.AfterFunc(stop, func() { s.output.DrainWithin(ctx) })()

	err := s.publish(ctx, stop)
	end()
	return s.confirm(ctx, err)
}

// startBackground starts the goroutines that confirm LSNs to Postgres and monitor the slot. They run until end is called.
func (s *session) startBackground(ctx context.Context) (end func()) {
	return s.output.Background(ctx, s.feedback.Run, s.watch.Run)
}

// publish opens the sink and runs the Loop. After a stop request, or an error that the next session may hit again, it waits for
// outstanding acknowledgements.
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
	defer s.keepCheckpoints(ctx)()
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
	case err != nil && (!WouldRepeat(err, s.outlet.Classify(err)) || s.output.Sink.Failed() != nil):
		return err
	default:
		s.outlet.Monitor.Enter(monitor.Draining)
	}
	s.draining.Store(true)
	s.ticks.wake()
	if err != nil {
		s.output.DrainWithin(ctx) // start the drain_timeout timer; if err is nil, a stop request starts it
	}
	if drained := s.mode.drain(ctx); err == nil && drained != nil {
		err = cmp.Or(context.Cause(ctx), drained)
	}
	return err // even if err is not nil, the events before the failure have been drained
}

// hurries reports whether to write checkpoints without delay: the session is draining, Options.Until is reached, or Postgres may be shutting down.
func (s *session) hurries() bool {
	until := s.outlet.Until
	if s.draining.Load() || s.disconnected.Load() {
		return true
	}
	return until != 0 && replication.Reached(s.inflight.Flushed(), until)
}
