package wal

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/coalesce"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// mode moves events from Postgres to the sink. Its implementations atLeastOnce and exactlyOnce match the values of the option `delivery`. Only
// the session's goroutine calls it.
type mode interface {
	// receive returns the next message from Postgres. It flushes the events that linger in an incomplete batch, unless they belong to a backlog.
	receive(ctx context.Context) (*replication.Message, error)
	// publish registers an event as in flight and hands it to the given sink. at is when the event was received.
	publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error
	// awaitAcks waits until all published events are acknowledged, so that the next event starts a new batch or Kafka transaction.
	awaitAcks(ctx context.Context) error
	// end must be called after the last call of receive, and before drain.
	end()
	// drain waits until all published events are acknowledged and, with exactly-once, committed.
	drain(ctx context.Context) error
}

// openDelivery finds out where the session resumes, and opens the sink.
func (s *session) openDelivery(ctx context.Context) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	s.coverage.resumed.Store(true)
	if err := s.output.RecordDestination(ctx, s.stream.Server.SystemID); err != nil {
		return err
	}
	if err := s.output.LoadPoison(ctx, s.stream.Server.SystemID, s.resumed); err != nil {
		return err
	}
	if err := s.output.NoteIgnoredTopics(ctx); err != nil {
		return err
	}
	s.stream.OnLargeMessage(s.wire.keepLarge)
	if s.txn() != nil {
		return nil
	}
	opened, err := s.outlet.DB.Broker.Open(ctx, s.output.WithLossWatch(ctx, s.outlet.SinkConfig()))
	if err != nil {
		return err
	}
	s.output.Sink = opened
	mode := s.newAtLeastOnce(opened, lingerOf(s.outlet.DB.Broker))
	s.conn.Start(&mode, flushInterval(mode.linger))
	s.mode = &mode
	return nil
}

// atLeastOnce delivers events without Kafka transactions: an event counts as delivered once the sink acknowledges it.
type atLeastOnce struct {
	stream   messageSource
	conn     *coalesce.Conn // of the stream; its reads flush the sink
	inflight *replication.Inflight
	sink     sink.Sink
	linger   time.Duration // events belong to a backlog if Stream.MaxReadDelay has reached it
	unsent   bool          // something was published since the last FlushLinger
	sentAll  bool          // the last message was a keepalive, which Postgres sends when it has reached the end of the WAL
}

// newAtLeastOnce returns a mode that reads the session's messages. The other modes embed it.
func (s *session) newAtLeastOnce(to sink.Sink, linger time.Duration) atLeastOnce {
	return atLeastOnce{stream: s.messages, conn: s.conn, inflight: s.inflight, sink: to, linger: linger}
}

func (d *atLeastOnce) receive(context.Context) (*replication.Message, error) {
	m, err := d.stream.Receive()
	d.sentAll = err == nil && m.Keepalive()
	if errors.Is(err, replication.ErrInterrupted) { // a stop must not wait for the next flush
		d.conn.Stop()
	}
	return m, err
}

func (d *atLeastOnce) publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error {
	index := ev.Position.Index
	done, err := d.inflight.Add(ctx, index)
	if err != nil {
		return err
	}
	if err := to.Publish(ctx, ev, at, done); err != nil {
		d.inflight.Withdraw(index)
		return err
	}
	d.unsent = true
	return nil
}

func (d *atLeastOnce) awaitAcks(ctx context.Context) error {
	d.inflight.EndChunk() // if the next event fails, those before it must count as published
	return d.sink.Flush(ctx)
}

func (d *atLeastOnce) end() { d.conn.Stop() }

func (d *atLeastOnce) drain(ctx context.Context) error { return d.sink.Flush(ctx) }
