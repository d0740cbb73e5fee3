package halt

import (
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
)

// Facts returns what a verdict needs to know of a halt that only its note tells of.
func Facts(db database.DB, n *PoisonNote) *flow.Halt {
	return &flow.Halt{Reason: "event " + n.Position + " cannot be published: " + n.Reason, Event: EventOf(db, n)}
}

// EventOf returns what a verdict needs to know of the event of n.
func EventOf(db database.DB, n *PoisonNote) *flow.Event {
	return &flow.Event{
		Position:       n.Position,
		ID:             n.ID[:min(len(n.ID), MaxID)],
		Unsendable:     n.XID != 0,
		Internal:       IsInternal(n),
		WithoutPayload: n.WithoutPayload,
		NoRow:          WhyNoRow(db, n),
	}
}

// Open returns the note of a halt or a failing event that no decision has answered, or nil.
func Open(p *Poisoned) *PoisonNote {
	if n := p.Note; n != nil && !Answers(p.Decided[n.at], n) {
		return n
	}
	return nil
}
