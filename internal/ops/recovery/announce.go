package recovery

import (
	"context"

	"github.com/walferry/walferry/internal/broker"
)

// announce tells the user what will be published, and what cannot be recovered.
func (r *recovery) announce(context.Context) error {
	if r.reason != "" {
		r.Say(r.reason)
	}
	which := "the rows of the outbox tables that the slot has not sent"
	if r.backfill {
		which = "all rows of the outbox tables"
	}
	if r.Where != "" {
		which = "the rows of the outbox tables that meet the condition"
	}
	if _, readable := r.Broker.(broker.Readable); readable {
		r.note("selected " + which + ", except those that a topic already has")
	} else {
		r.note("selected " + which + ". What was published cannot be read back, so the rows of the last seconds before the checkpoint are sent again")
	}
	messages := ""
	if r.Database.Messages[0].Prefix != "" || !r.Database.PrefixGiven {
		messages = " and logical messages"
	}
	r.note("cannot publish deleted rows" + messages + ", because only the WAL had them")
	if r.kept != nil {
		r.note("keeps the slot, which is at " + r.slot.ConfirmedFlush.String() + ", and leaves to it the rows that it still has. " +
			"Those that precede a row which it lacks are duplicated, to keep the order")
	}
	r.note(r.bound.describe(r.Broker))
	r.note("duplicates are possible: rows that were updated after they were published, and events that have expired from their topic and are not recorded as delivered")
	return nil
}
