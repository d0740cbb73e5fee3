package replay

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// startReading starts the stream, or the readers of a catch-up. They would only wait for a replay with a rate.
func (r *run) startReading(ctx context.Context) (end func(), err error) {
	if !r.DB.Database.CatchesUp() || r.Rate > 0 {
		return r.copy.Start(ctx, r.fail, r.saveRegularly)
	}
	say := func(why error) {
		text := "the rest is streamed, which is slower, because " + why.Error()
		if e, ok := errors.AsType[*hint.Error](why); ok {
			text += "; " + e.Hint
		}
		r.Say(text)
	}
	return r.copy.CatchUp(ctx, wal.CatchUpConfig(r.DB), r.span.To, say, r.fail, r.saveRegularly)
}

// pump reads the replication stream and publishes the events in the replay's LSN and time range. It returns nil at the end of that range.
func (r *run) pump(ctx context.Context) error {
	if r.span.From >= r.span.To || r.from.Flushed >= r.span.To {
		return nil
	}
	err := r.copy.Run(ctx, context.WithoutCancel(ctx), &inRange{run: r})
	if t, refused := wal.Unsendable(r.copy.Decoder, err); refused {
		if r.end.isUnsent(t.Next) { // the bridge halts there itself
			return nil
		}
		advice := "everything before that event is replayed. "
		if match.InternalError(err) {
			advice += "Read the server's log, and run the command again: such an error often passes. Only if it lasts, leave the transaction out. "
		}
		return hint.Errorf(advice+"To replay what follows the transaction: --from "+(t.Next.CommitLSN+1).String(),
			"transaction %d cannot be replayed from event %s on: %v", t.XID, t.Next, err)
	}
	return err
}

// inRange is the wal.Handler of a replay.
type inRange struct {
	*run
	events int64     // of the open transaction
	ended  time.Time // when the last chunk was ended
}

func (h *inRange) Reached(next replication.Transaction) error {
	h.progress()
	if next.Commit >= h.span.To || next.Time != 0 && endedBefore(h.span, time.UnixMicro(next.Time)) {
		return wal.ErrEnd
	}
	return nil
}

func (h *inRange) Event(ctx context.Context, m *replication.Message, ev *decode.Event, broken error) error {
	if now := time.Now(); now.Sub(h.ended) >= saveInterval { // let the saved progress advance within a large, rate-limited transaction
		h.ended = now
		h.inflight.EndChunk()
	}
	switch ends, err := h.endsAt(ctx, ev); {
	case err != nil:
		return err
	case ends:
		return h.endInside()
	}
	if h.outside(ev.Position) {
		h.warnIfBehindAtStart(ev.Position.CommitLSN, ev.Committed)
		return nil
	}
	if selected, err := h.selector.has(ev); !selected {
		return err
	}
	s, err := h.out.Event(ctx, ev, m.At, broken)
	if errors.Is(err, wal.ErrEnd) {
		return h.endInside()
	}
	if err != nil {
		return err
	}
	if broken == nil {
		h.events++
	}
	h.count(ev, s)
	h.progress()
	return nil
}

// endInside ends the replay inside a transaction.
func (h *inRange) endInside() error {
	h.report.Transactions += min(h.events, 1)
	return wal.ErrEnd
}

func (h *inRange) Committed(end event.LSN) error {
	h.report.Transactions += min(h.events, 1)
	h.at, h.events = end, 0
	h.progress()
	if end >= h.span.To {
		return wal.ErrEnd
	}
	return nil
}

func (*inRange) Ignored() {}
