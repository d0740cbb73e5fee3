package find

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// obstacle says why the bridge may never get an event that it has not passed, or returns "". The recorded ranges do not know that the slot
// is gone, or that the publication has changed.
func (r *run) obstacle(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	o := r.DB
	err := o.PG.With(ctx, func(conn *pgx.Conn) error {
		if _, err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		_, _, err := o.Source().Verify(ctx, conn)
		return err
	})
	_, gap := errors.AsType[*replication.GapError](err)
	_, lost := errors.AsType[*replication.SlotLostError](err)
	switch {
	case err == nil, errors.Is(err, state.ErrNone):
		return ""
	case gap, lost:
		return "there is a gap, so it may never come without `walferry repair`: " + err.Error()
	}
	if e, ok := errors.AsType[source.Classified](err); ok {
		if class, hint := e.Class(); class == source.Gap {
			return "there is a gap: " + e.Error() + " (hint: " + hint + ")"
		}
	}
	return "the bridge may never get it: " + withHint(err)
}

// acceptedGap returns advice if a gap was accepted and is not known to be recovered, or else "".
func (r *run) acceptedGap() string {
	if len(source.OpenGaps(r.values, r.DB.CheckpointKey())) > 0 {
		return "a gap was accepted: `walferry repair` publishes its rows"
	}
	return ""
}

// notePoison keeps what the bridge has halted at. A halt is over once a person has decided about its event.
func (r *run) notePoison(p *halt.Poisoned) {
	r.halt = p.Note
	for _, n := range p.Decided {
		if p.Note != nil && n.Position == p.Note.Position {
			r.halt, r.decided = nil, p.Note
		}
	}
}

// names reports whether a note, which may be nil, is about e.
func (r *run) names(n *halt.PoisonNote, e *Event) bool {
	return n != nil && e.Letter == nil && table.SameID(n.ID, r.ID) && (e.Table == "" || e.Table == n.Where)
}

func (r *run) whyWaiting(e *Event) string {
	var why []string
	switch {
	case r.names(r.decided, e):
		why = append(why, "after `walferry dlq add`, it becomes a dead letter as soon as the bridge continues")
	case r.halt != nil && r.halt.Unproven:
		why = append(why, "publishing keeps failing at event "+r.halt.Position+": see `walferry dlq show`")
	case r.names(r.halt, e):
		why = append(why, "the bridge has halted at this event, "+r.halt.Position+": "+r.halt.Reason+"; `walferry dlq show` says how it can continue")
	case r.halt != nil:
		why = append(why, "the bridge has halted before event "+r.halt.Position+": `walferry dlq show` says why")
	}
	if pause := state.PauseOf(r.values, r.DB.CheckpointKey()); pause != nil {
		why = append(why, "the bridge is "+pause.String()+": "+state.ResumeHint)
	}
	if why == nil {
		return "no checkpoint covers it yet: `walferry status` says what the bridge does"
	}
	return strings.Join(why, "; ")
}

// haltSuffix continues the reason of an event of which nothing was found.
func (r *run) haltSuffix() string {
	if r.halt == nil {
		return ""
	}
	return "; it may be waiting, because the bridge has halted before event " + r.halt.Position + ": `walferry dlq show` says why"
}
