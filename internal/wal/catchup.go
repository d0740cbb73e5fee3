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
