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

// mode moves events from Postgres to the sink. Its implementations atLeastOnce
// and exactlyOnce match the values of the option `delivery`. Only the session's
// goroutine calls it.
type mode interface {
	// receive returns the next message from Postgres. It flushes the events
	// that linger in an incomplete batch, unless they belong to a backlog.
	receive(ctx context.Context) (*replication.Message, error)
	// publish registers an event as in flight and hands it to the given sink.
	// at is when the event was received.
	publish(ctx context.Context, to sink.Sink, ev *decode.Event, at time.Time) error
	// awaitAcks waits until all published events are acknowledged, so that the
	// next event starts a new batch or Kafka transaction.
	awaitAcks(ctx context.Context) error
	// hold calls await, which waits for the COMMIT of the next event. Earlier
	// events are delivered meanwhile.
	hold(await func(idle func() time.Time) error) error
	// end must be called after the last call of receive, and before drain.
	end()
	// drain waits until all published events are acknowledged and, with
	// exactly-once, committed.
	drain(ctx context.Context) error
}

// messageSource is where a session gets its messages: a *replication.Stream, or
// a *catchup.MessageSource.
type messageSource interface {
	Receive() (*replication.Message, error)
	More() bool
	MaxReadDelay() time.Duration
}

// atLeastOnce delivers events without Kafka transactions: an event counts as
// delivered once the sink acknowledges it.
type atLeastOnce struct {
	stream   messageSource
	conn     *coalesce.Conn // of the stream; its reads flush the sink
	inflight *replication.Inflight
	sink     sink.Sink
	// linger is how long the sink holds an event to fill a batch. Events belong
	// to a backlog if the stream's MaxReadDelay has reached it.
	linger time.Duration
	// unsent is true if an event was published since the last FlushLinger.
	unsent bool
	// sentAll is true if the last message was a keepalive. Postgres sends one
	// when it has reached the end of the WAL.
	sentAll bool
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

func (d *atLeastOnce) hold(await func(idle func() time.Time) error) error { return await(d.idle) }

func (d *atLeastOnce) end() { d.conn.Stop() }

func (d *atLeastOnce) drain(ctx context.Context) error { return d.sink.Flush(ctx) }
