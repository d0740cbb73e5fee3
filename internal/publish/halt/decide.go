package halt

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// StoreDecision stores the operator's decision to dead-letter the event that halted the bridge. If the event is still unpublishable, the
// bridge stores its original bytes as a dead letter. scope extends the decision to other unpublishable events.
// If a dead letter cannot hold the event, StoreDecision fails unless the event's row exists and is kept.
func StoreDecision(ctx context.Context, db database.DB, at event.Position, scope Scope) (*PoisonNote, error) {
	return storeDecision(ctx, db, at, scope, checkRowIsKept)
}

// StoreDiscardingDecision is StoreDecision for an operator who accepts the loss of an event that neither a dead letter nor a row keeps.
func StoreDiscardingDecision(ctx context.Context, db database.DB, at event.Position, scope Scope) (*PoisonNote, error) {
	return storeDecision(ctx, db, at, scope, func(context.Context, database.DB, *PoisonNote) error { return nil })
}

func storeDecision(ctx context.Context, db database.DB, at event.Position, scope Scope, mayOmit func(context.Context, database.DB, *PoisonNote) error) (*PoisonNote, error) {
	if db.ReadsTables && scope.Until != 0 {
		return nil, hint.Errorf("use --same-reason, or on_poison: dead_letter", "--until-lsn needs the WAL: a polled event has no LSN")
	}
	n, err := At(ctx, db, at)
	if err != nil {
		return nil, err
	}
	if n.XID != 0 {
		return nil, hint.Errorf("`walferry dlq show` says how to skip it", "Postgres cannot send event %s, so there is nothing to make a dead letter of", at)
	}
	if n.WithoutPayload {
		if err := mayOmit(ctx, db, n); err != nil {
			return nil, err
		}
	}
	n.Time = time.Now().UTC()
	n.Scope = scope
	return n, Write(ctx, db, state.Decisions.Key(n.Position), n)
}

// At returns the PoisonNote of the event at the given position. It fails unless the bridge has halted at that event.
func At(ctx context.Context, db database.DB, at event.Position) (*PoisonNote, error) {
	p, err := Read(ctx, db)
	if err != nil {
		return nil, err
	}
	switch c := p.checkpoint; {
	case c == nil:
		return nil, db.NoCheckpoint()
	case at.IsRowName() != db.ReadsTables:
		return nil, hint.Errorf("`walferry dlq show` names the event", "the bridge has not halted before event %s", at)
	case c.SystemID != at.SystemID:
		return nil, hint.Errorf("choose the database with --database", "%s is a position of another cluster: this one has the system identifier %s", at, c.SystemID)
	case c.Progress().Covers(at.CommitLSN, at.Index):
		return nil, hint.Errorf("", "the checkpoint %s is past event %s: it is published, or is a dead letter", c.Progress().Flushed, at)
	case p.Note == nil || p.Note.at != at:
		return nil, hint.Errorf("`walferry run` publishes it; if it halts there, `walferry dlq show` says why", "the bridge has not halted before event %s", at)
	}
	return p.Note, nil
}

// News reports whether values have a decision that known lacks, or say that the source has passed the event of n.
func News(db database.DB, values state.Values, known map[event.Position]*PoisonNote, n *PoisonNote) (news, readable bool) {
	c, err := db.Source().Passed(values)
	if err != nil || c == nil {
		return false, false
	}
	p, _ := Parse(values, db.CheckpointKey(), c.SystemID, c.Progress())
	for at, d := range p.Decided {
		if before := known[at]; before == nil || !before.Time.Equal(d.Time) {
			return true, true
		}
	}
	return c.Progress().Covers(n.at.CommitLSN, n.at.Index), true
}
