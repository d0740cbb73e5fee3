package recovery

import "context"

// announce tells the user what will be published, and what cannot be recovered.
func (r *recovery) announce(context.Context) error {
	if r.reason != "" {
		r.Say(r.reason)
	}
	which := "the rows of the outbox tables that the slot has not sent"
	if r.backfill {
		which = "all rows of the outbox tables"
	}
	will := "will publish "
	if r.DryRun {
		will = "would publish "
	}
	r.Say(will + which + ", except those that a topic already has")
	messages := ""
	if r.Database.Messages[0].Prefix != "" || !r.Database.PrefixGiven {
		messages = " and logical messages"
	}
	r.Say("cannot publish deleted rows" + messages + ", because only the WAL had them")
	if r.kept != nil {
		r.Say("keeps the slot, which is at " + r.slot.ConfirmedFlush.String() + ": rows after that are duplicated, because the slot sends them too")
	}
	r.Say(r.bound.String())
	r.Say("duplicates are possible: rows that were updated after they were published, and events that have expired from their topic or were compacted")
	return nil
}
