package wal

import (
	"context"
	"errors"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// Handler gets what a Loop reads. Any error ends the loop, and ErrEnd ends it with success.
type Handler interface {
	// Reached is called at the start of each transaction. At a keepalive, next has the end of the decoded WAL, and no time.
	Reached(next replication.Transaction) error
	// Event is called for each event in m. If broken is not nil, it is a *decode.ContractError, and ev has the values that could be read.
	Event(ctx context.Context, m *replication.Message, ev *decode.Event, broken error) error
	// Committed is called at the end of each transaction.
	Committed(end event.LSN) error
	// Ignored is called for a logical message that would be an event if it were transactional.
	Ignored()
}

// ErrEnd is how a Handler says that it needs no more.
var ErrEnd = errors.New("the end of the range is reached")

// Loop reads one stream. It tells Inflight of transactions and keepalives. The Handler adds the events that it publishes.
type Loop struct {
	Stream   *replication.Stream
	Decoder  *decode.Decoder
	Inflight *replication.Inflight
	// Receive returns the next message of Stream. It may do other work before it waits.
	Receive func(context.Context) (*replication.Message, error)
}

// NewDecoder returns the decoder for a stream, which shortens its large messages.
func NewDecoder(stream *replication.Stream, cfg decode.Config) *decode.Decoder {
	cfg.SystemID, cfg.OIDs, cfg.Timeline = stream.Server.SystemID, stream.Publication.OIDs, stream.Timelines.Of
	d := decode.NewDecoder(cfg)
	stream.OnLargeMessage(d.Abridge)
	return d
}

// Run receives and decodes until stop is done and no transaction is open. The caller interrupts the stream when ctx or stop is done.
func (l Loop) Run(ctx, stop context.Context, h Handler) (err error) {
	for err == nil && (l.Inflight.InTransaction() || stop.Err() == nil) {
		var m *replication.Message
		m, err = l.Receive(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, replication.ErrInterrupted): // a stop was requested: keep reading until the open transaction's COMMIT
			l.Stream.Resume()
			err = context.Cause(ctx) // Resume may have undone the interrupt for ctx
		case err != nil:
		case m.Keepalive():
			err = h.Reached(replication.Transaction{Commit: m.WALEnd})
			l.Inflight.Keepalive(m.WALEnd)
		default:
			for more := true; more && err == nil; more = l.Decoder.More() {
				err = l.handle(ctx, m, h)
			}
		}
	}
	if errors.Is(err, ErrEnd) {
		return nil
	}
	return err
}

// handle decodes the next change in m.
func (l *Loop) handle(ctx context.Context, m *replication.Message, h Handler) error {
	c, err := l.Decoder.Decode(m.Data)
	if err != nil {
		if _, broken := errors.AsType[*decode.ContractError](err); broken {
			return h.Event(ctx, m, l.Decoder.Event(), err)
		}
		return err // nothing after it can be understood
	}
	switch c.Kind {
	case decode.Begin:
		err = h.Reached(replication.Transaction{Commit: c.CommitLSN, Time: c.CommitTime.UnixMicro()})
		l.Stream.SetCommitTime(c.CommitTime)
		l.Inflight.Begin(c.CommitLSN, c.CommitTime)
	case decode.Row, decode.Message:
		err = h.Event(ctx, m, &c.Event, nil)
	case decode.Commit:
		if err = l.Inflight.Commit(c.EndLSN); err == nil {
			err = h.Committed(c.EndLSN)
		}
	case decode.NonTransactional:
		h.Ignored()
	}
	return err
}

// Unsendable reports whether err, the result of Run, means that Postgres cannot send a change of the open transaction t.
func Unsendable(d *decode.Decoder, err error) (t decode.Transaction, yes bool) {
	t, open := d.Transaction()
	_, refused := errors.AsType[*replication.ServerError](err)
	return t, refused && open && replication.CannotSend(err)
}
