package delivery

// A topic that begins at offset 0 need not have every record that consumers have got. It may have replaced another
// topic, or be a mirror that began after older records had expired. So a missing record is a reason to publish a row,
// but does not show that the event is new.

// isSettled reports whether `walferry settle` has covered a row that still counts as delivered.
func (b *Book) isSettled(header RowHeader, state State) bool {
	followed := b.streak.Tables[header.Table] != nil
	return state == Delivered && followed && header.XID < b.assumed(header.Table)
}

// KnowsAllTopics reports whether the present topics have got all that was ever sent of a table. That is unknown after
// a loss, and if the streak lacks transactions, such as those before an adopted slot. `walferry settle` hides both.
func (b *Book) KnowsAllTopics(table string) bool {
	t := b.streak.Tables[table]
	hadLoss := len(b.lost) > 0 || len(b.streak.Lost) > 0
	return t != nil && t.whole() && !hadLoss && b.streak.Assumed == 0
}
