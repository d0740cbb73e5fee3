package wal

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// hurry supplies the messages of a Copy from a leg. If that ends early, it starts the stream, and continues there.
type hurry struct {
	copy   *Copy
	leg    *catchup.Leg // nil once it is over
	stream func(event.LSN) error
	say    func(why error)
	taken  int // messages of the open transaction that were supplied, and that the stream will repeat
}

// CatchUp is Start, but readers decode the WAL up to an LSN, if that is far enough. If they cannot, say gets the reason.
func (c *Copy) CatchUp(ctx context.Context, cfg catchup.Config, to event.LSN, say func(why error), fail func(error),
	beside ...func(context.Context) error,
) (end func(), err error) {
	from := c.Inflight.Flushed()
	if to < from+event.LSN(cfg.After) {
		return c.Start(ctx, fail, beside...)
	}
	source := catchup.Source{Stream: c.Stream, Slot: c.slot.Config.Copy, From: from, To: to, Abridge: c.Decoder.Abridge}
	h := &hurry{copy: c, leg: cfg.Begin(ctx, source), say: say}
	ends := []func(){h.leg.Close, c.watch(ctx, fail, beside...)}
	h.stream = func(from event.LSN) error {
		end, err := c.startAt(ctx, from, fail)
		if err == nil {
			ends = append(ends, end)
		}
		return err
	}
	c.Receive = h.receive
	return func() {
		for _, end := range ends {
			end()
		}
	}, nil
}

func (h *hurry) receive(ctx context.Context) (*replication.Message, error) {
	if h.leg != nil {
		if !h.copy.Inflight.InTransaction() {
			h.taken = 0
		}
		m, err := h.leg.Next(nil) // the end of the context ends the leg
		if !errors.Is(err, catchup.ErrOver) {
			if err == nil && counts(m) {
				h.taken++
			}
			return m, err
		}
		h.leg.Close()
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if why := h.leg.Refusal(); why != nil {
			h.say(why)
		}
		h.leg = nil
		from := h.copy.Inflight.Submitted().Flushed
		if t, open := h.copy.Decoder.Transaction(); open {
			from = t.Next.CommitLSN
		}
		if err := h.stream(from); err != nil {
			return nil, err
		}
	}
	for {
		m, err := h.copy.Stream.Receive()
		if err != nil || h.taken == 0 || !m.Keepalive() && !counts(m) {
			return m, err
		}
		if counts(m) {
			h.taken--
			h.copy.Decoder.Discard()
		}
	}
}

// counts reports whether each reader of the WAL gets m. Keepalives and the descriptions of tables and types depend on where it has started.
func counts(m *replication.Message) bool {
	return !m.Keepalive() && m.Data[0] != 'R' && m.Data[0] != 'Y'
}

// CatchUpConfig returns how the database catches up, if it does.
func CatchUpConfig(o database.DB) catchup.Config {
	c := o.Database.CatchUp
	return catchup.Config{ConnConfig: o.PG.Target, Readers: c.Readers, After: int64(c.After), ReadBuffer: o.Limits().Read, Log: o.Log}
}
